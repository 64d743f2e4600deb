# Type `otp run` in this folder, and open http://127.0.0.1:8000. The guide is examples/shop/README.md.
id: shop
node: {name: shop, release: .}
production: true
backoff: {initial: 100ms, max: 1s}
children:
  - {id: shows, start: "shop:Show", durable: {dir: "${DATA:-data}/shows", protect: "${PROTECT:-false}", shards: 2}}
  - {id: orders, start: "shop:Order", durable: {dir: "${DATA:-data}/orders", protect: "${PROTECT:-false}", shards: 2}}
  - {id: payments, start: "shop:Payments", pool: {size: 2}}
  - {id: sessions, start: "shop:Session", per_key: {idle: 30s, max: 100}}
  - id: web
    command: [uvicorn, "web:app", --fd, "{socket}", --no-access-log]
    socket: "127.0.0.1:${PORT:-8000}"  # the node keeps it open while uvicorn is replaced
    ready: {log: Uvicorn running}
    cwd: .
