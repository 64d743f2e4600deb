"""A model of SQLAlchemy, whose rows have weak references with callbacks."""

from sqlalchemy import Column, Integer, orm


class Base(orm.DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id = Column(Integer, primary_key=True)
