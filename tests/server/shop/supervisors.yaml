id: shop
node: {name: shop, release: current}
children:
  - {id: accounts, start: "shop:Account", durable: {dir: /data/accounts, shards: 1}}
  - {id: worker, start: "shop:Worker"}
  - id: web
    command: [gunicorn, --preload, --timeout, "300", --bind, "fd://{socket}", shop]
    socket: "0.0.0.0:8000"
    ready: {notify: true, timeout: 5m}
    shutdown: 35s
    cwd: current
  # While /tmp/stall exists, a deploy waits here, after the other children are replaced.
  - id: mailer
    command: [sh, -c, "test -e /tmp/stall && touch /tmp/stalled || echo ready; exec sleep infinity"]
    ready: {log: ready, timeout: 10m}
    cwd: current
