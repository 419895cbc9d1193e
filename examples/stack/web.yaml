app: web
select: {role: web}
release: [node, app/migrate.js]
config:
  command: [node, app/server.js]
  files:
    app: {from: web}
  env:
    PORT: 8080
    PGHOST: {service: db, part: host}
    PGPORT: {service: db, part: port}
    PGUSER: shop
    PGDATABASE: postgres
    PGPASSWORD: {secret: db-password}
  check: {http: "http://:8080/healthz"}
  service: {name: web, address: ":8080"}
rollout: {steps: [1, 100%], healthy_for: 3s, on_failure: rollback}
