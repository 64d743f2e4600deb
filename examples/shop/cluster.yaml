# The same shop as node N of three on one machine: N=1 otp run -d cluster.yaml
id: shop
node:
  name: "shop${N}"
  release: .
  listen: "127.0.0.1:700${N}"
  peers: {shop1: "127.0.0.1:7001", shop2: "127.0.0.1:7002", shop3: "127.0.0.1:7003"}
  tls: {ca: certs/ca.pem, cert: "certs/shop${N}.pem", key: "certs/shop${N}.key"}
  cluster: {records_file: "${DATA:-data}/cluster.sqlite"}
production: true
backoff: {initial: 100ms, max: 1s}
children:
  - id: shows
    start: "shop:Show"
    durable: {dir: "${DATA:-data}/${N}/shows", protect: "${PROTECT:-false}", shards: 2, copies: 3, records_file: "${DATA:-data}/shows.sqlite"}
  - id: orders
    start: "shop:Order"
    durable: {dir: "${DATA:-data}/${N}/orders", protect: "${PROTECT:-false}", shards: 2, copies: 3, records_file: "${DATA:-data}/orders.sqlite"}
  - {id: payments, start: "shop:Payments", pool: {size: 2}}
  - {id: sessions, start: "shop:Session", per_key: {idle: 30s, max: 100}, singleton: true}
  - id: web
    command: [uvicorn, "web:app", --fd, "{socket}", --no-access-log]
    socket: "127.0.0.1:800${N}"
    ready: {log: Uvicorn running}
    cwd: .
