# The objects that format 3 adds.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: local}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 16Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: first, annotations: {euston.dev/replicated-data: jar}}
spec:
  restartPolicy: OnFailure
  containers: [{name: main, image: "jar:v1"}]
---
# No retention lasts as long as a fixture. This one has ended before any test, so the result does not depend on the date.
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: default, annotations: {euston.dev/retention: 5m}}
---
# Its events wait, because the subscriber does not exist.
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: orders}
spec:
  broker: default
  subscriber:
    ref: {apiVersion: v1, kind: Service, name: packer}
