# Flags of `euston server` by their long names; see euston-server(1).
data-dir: /var/lib/euston

# The address at which other machines reach this one.
#address: 10.0.0.2

# Keeps the key for Secrets out of the data directory and of backups. All servers need the same keys.
# The file must exist:
#   encryption-provider-config: /etc/euston/encryption.yaml

# To join an existing cluster. The token is /var/lib/euston/tokens/server on its first server.
# Remove both keys once this server has joined.
#join: https://10.0.0.1:6443
#token: /etc/euston/token
