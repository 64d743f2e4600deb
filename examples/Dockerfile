# The stack in a container, with otp as pid 1: it reaps zombies, and stops the children in order.
#
#     docker build -f examples/Dockerfile -t stack .
#     docker run --rm --network host --stop-timeout 60 stack
#     curl -d 'hello' localhost:8010
FROM python:3.15-slim
COPY . /src
RUN pip install --no-cache-dir /src
WORKDIR /app
COPY examples/stack examples/stack
RUN useradd --system stack
USER stack
CMD ["otp", "run", "examples/stack/supervisors.yaml"]
