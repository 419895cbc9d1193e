app: backup
select: {db: primary}
schedule: 30 2 * * *
config:
  command: [sh, -c, 'pg_dump -Fc -f part "postgres://shop@$DB/postgres" && mv part "$(date +%F).dump"']
  env:
    DB: {service: db}
    PGPASSWORD: {secret: db-password}
rollout: {healthy_for: 2s}
