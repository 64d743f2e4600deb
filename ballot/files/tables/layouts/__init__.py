"""The layouts of a table. Each yields all readings that fit a frame, and none prefers a winner.

A heading never decides alone that a column has no votes. It adds a reading, or removes one whose
cells do not fit either. Mend a wrong winner by adding a reading, and a needless question only by a
fact about an export.
"""
