# Download the weights, then type `otp run` in this folder. See README.md.
id: model
node: {name: model, release: .}
children:
  - {id: embedder, start: "embedder:Embedder", pool: {size: 2, queue_max: 64}}
  - id: web
    command: [uvicorn, "api:app", --fd, "{socket}", --no-access-log]
    socket: "127.0.0.1:${PORT:-8000}"
    ready: {log: Uvicorn running}
    cwd: .
