app: db
select: {db: primary}
max_hives: 1
config:
  command:
    - sh
    - -c
    - |
      test -e data/PG_VERSION || initdb -D data -U shop --pwfile password || exit
      exec postgres -D data -h "$MUSTER_ADDRESS" -k "" -c hba_file=hba.conf
  files:
    password: {secret: db-password}
    hba.conf: {text: "host all shop all scram-sha-256"}
  env: {PGPORT: 5432}
  check: {tcp: ":5432"}
  stop: {signal: SIGINT, timeout: 1m}
  service: {name: db, address: ":5432"}
rollout: {healthy_for: 2s}
