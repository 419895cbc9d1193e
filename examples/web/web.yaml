app: web
select: {role: web}
config:
  command: [./web]
  files:
    web: {from: build/web, executable: true}
    web.json: {text: '{"greeting": "hello"}'}
  env: {PORT: 8080, ADMIN_PASSWORD: {secret: admin}}
  check: {http: "http://:8080/", timeout: 5s, strict: true}
  service: {name: web, address: ":8080"}
rollout: {steps: [1, 100%], healthy_for: 2s, deadline: 20s, on_failure: rollback}
