# Scrapes the servers and nodes of a Euston cluster; see docs/operations/monitoring.md.
# Replace the host names, and put alerts.yml, nodes.yml, ca.crt and token beside this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: euston-servers
    scheme: https
    tls_config: {ca_file: ca.crt}
    authorization: {credentials_file: token}
    # Listed, not discovered: a server that is down must remain a target.
    static_configs:
      - targets: ["server-1.example.com:6443", "server-2.example.com:6443", "server-3.example.com:6443"]

  # Nodes accept only the API server's certificate, so they are scraped through its proxy.
  - job_name: euston-nodes
    scheme: https
    tls_config: {ca_file: ca.crt}
    authorization: {credentials_file: token}
    file_sd_configs: [{files: [nodes.yml]}]
    # To discover nodes instead, replace the line above by these, in both jobs. Debian's Prometheus lacks this feature.
    #kubernetes_sd_configs:
    #  - role: node
    #    api_server: https://api.example.com:6443
    #    tls_config: {ca_file: ca.crt}
    #    authorization: {credentials_file: token}
    relabel_configs:
      # The targets in nodes.yml are names. Discovery sets `instance` itself.
      - &name_as_instance
        source_labels: [__address__]
        regex: "([^:]+)"
        target_label: instance
      - &through_the_api
        target_label: __address__
        replacement: api.example.com:6443
      - source_labels: [instance]
        target_label: __metrics_path__
        replacement: /api/v1/nodes/$1/proxy/metrics

  # CPU and memory, with series for every pod and container. The alerts do not need this job.
  - job_name: euston-resources
    scheme: https
    tls_config: {ca_file: ca.crt}
    authorization: {credentials_file: token}
    file_sd_configs: [{files: [nodes.yml]}]
    relabel_configs:
      - *name_as_instance
      - *through_the_api
      - source_labels: [instance]
        target_label: __metrics_path__
        replacement: /api/v1/nodes/$1/proxy/metrics/resource
