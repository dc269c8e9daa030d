apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {username: admin, password: sample}
---
# Its Broker does not exist until the test creates it.
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: late}
spec:
  broker: late
  subscriber:
    ref: {apiVersion: v1, kind: Service, name: packer}
