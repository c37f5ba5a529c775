# docs/operate/monitoring.md says how to make ca.pem, and a token with the permission `monitor`.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files: [alerts.yml]

scrape_configs:
  # The alerts take each job whose name begins with `tercet` for one cluster.
  - job_name: tercet
    scheme: https
    tls_config:
      ca_file: ca.pem
    authorization:
      credentials_file: token
    static_configs:
      # The client addresses of the configuration file: the certificates are for these.
      - targets: ["tercet-1:7101", "tercet-2:7101", "tercet-3:7101"]
