# Needs the image spin-shop:v1, a Service `db` for PostgreSQL, and a Secret `spin-shop` with the key database-url.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: shop
spec:
  image: spin-shop:v1
  executor: containerd-shim-spin
  replicas: 3
  variables:
    - name: shop_name
      value: Station bakery
    - name: database_url
      valueFrom:
        secretKeyRef: { name: spin-shop, key: database-url }
