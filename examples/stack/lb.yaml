app: lb
select: {edge: public}
config:
  command: [haproxy, -db, -f, haproxy.cfg]
  env:
    DNS: {service: dns}
  files:
    haproxy.cfg:
      template: |
        defaults
          mode http
          timeout connect 5s
          timeout client 30s
          timeout server 30s
          option redispatch 1
        resolvers muster
          nameserver node tcp@{{DNS}}
          accepted_payload_size 65535
          hold timeout 1d
        listen web
          bind {{MUSTER_ADDRESS}}:8000
          maxconn 400
          server-template web 16 _web._tcp.muster resolvers muster init-addr none
  check: {tcp: ":8000"}
  service: {name: lb, address: ":8000"}
rollout: {healthy_for: 2s}
