hive: h1
labels: {ipam: here}
---
app: ipam
select: {ipam: here}
config:
  command: [./ipam, --context, ipam.json, --http, "127.0.0.1:8081"]
  files:
    ipam: {from: build/ipam, executable: true}
    ipam.json: {from: ipam.json}
    ipam.crt: {from: ipam.crt}
    ipam.nk: {secret: ipam-key}
  check: {http: "http://127.0.0.1:8081/readyz"}
rollout: {healthy_for: 2s, on_failure: rollback}
