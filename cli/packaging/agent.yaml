# Flags of `euston agent` by their long names; see euston-agent(1).
data-dir: /var/lib/euston

# Required: the cluster to join. The token is /var/lib/euston/tokens/agent on its first server.
#server: https://10.0.0.1:6443
#token: /etc/euston/token

# The address at which other machines reach this one.
#address: 10.0.0.4
