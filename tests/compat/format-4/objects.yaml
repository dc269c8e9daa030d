apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {username: admin, password: sample}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: sized}
provisioner: local-path.euston.dev
volumeBindingMode: WaitForFirstConsumer
parameters: {enforceSize: "true"}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sized}
spec:
  storageClassName: sized
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
---
apiVersion: v1
kind: Namespace
metadata: {name: edge}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: public, namespace: edge}
spec:
  gatewayClassName: euston
  listeners: [{name: http, protocol: HTTP, port: 8088}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop, namespace: edge}
spec:
  parentRefs: [{name: public}]
  hostnames: [route.example.com]
  rules:
    - matches: [{path: {value: /shop}}]
      filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]
      backendRefs: [{name: pages, namespace: default, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: calls, namespace: edge}
spec:
  parentRefs: [{name: public}]
  hostnames: [grpc.example.com]
  rules: [{backendRefs: [{name: web, namespace: default, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: edge}
spec:
  from:
    - {group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: edge}
    - {group: gateway.networking.k8s.io, kind: GRPCRoute, namespace: edge}
  to: [{group: "", kind: Service}]
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: paused}
spec:
  broker: default
  filter: {attributes: {type: shop.paused}}
  subscriber:
    ref: {apiVersion: v1, kind: Service, name: packer}
---
# The first delivery fails. The script then changes the subscriber to packer.
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: retries}
spec:
  broker: default
  filter: {attributes: {type: shop.retried}}
  delivery: {retry: 3, backoffPolicy: linear, backoffDelay: PT12H}
  subscriber:
    ref: {apiVersion: v1, kind: Service, name: web}
    uri: /status/500
