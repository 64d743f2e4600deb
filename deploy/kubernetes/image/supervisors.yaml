# The tree of each pod in ../shop.yaml. It is part of the image, so it changes with the code.
id: shop
node:
  name: "${POD}"
  listen: "${POD_IP}:7000"
  tls: {ca: /tls/ca.crt, cert: /tls/tls.crt, key: /tls/tls.key}
  cluster: {kubernetes: prod, discover: true}
  metrics: "0.0.0.0:9464" # also serves /ready
  logs: {dir: /tmp/logs} # by default, they could fill the volume of the durable data
production: true
backoff: {initial: 100ms, max: 1s}
children:
  - id: shows
    start: "shop:Show"
    durable: {dir: /data/shows, shards: 2, copies: 3, protect: true, replace_after: 30s}
  - id: orders
    start: "shop:Order"
    durable: {dir: /data/orders, shards: 2, copies: 3, protect: true, replace_after: 30s}
  - {id: payments, start: "shop:Payments", pool: {size: 2}}
  - {id: sessions, start: "shop:Session", per_key: {idle: 30s, max: 100}, singleton: true}
  - id: web # the last child stops first, so its open requests can still call the others
    command: [uvicorn, "web:app", --fd, "{socket}", --no-access-log]
    socket: "0.0.0.0:8000"
    ready: {log: Uvicorn running}
    cwd: .
