# Kate's cookie shop at Euston station: a counter that customers see, and a bakery behind it.
# Orders go through a Broker to a worker, which has no pods while there are none.
#
#   euston image push wasm-examples/dist/frontend.wasm frontend:v1
#   euston image push wasm-examples/dist/backend.wasm backend:v1
#   euston image push wasm-examples/dist/packer.wasm packer:v1
#   kubectl apply -f wasm-examples/shop.yaml
#   curl http://127.0.0.1:30080/
#   curl http://127.0.0.1:30080/order -d cookie=ginger+snap
#   euston app logs packer
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop
  labels:
    app.kubernetes.io/part-of: cookie-shop
data:
  name: Kate's cookie shop, Euston station
  cookies: ginger snap=24, oat and raisin=18, double chocolate=12, lemon shortbread=0
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: backend
  labels:
    app: backend
    app.kubernetes.io/part-of: cookie-shop
spec:
  replicas: 3
  selector:
    matchLabels:
      app: backend
  template:
    metadata:
      labels:
        app: backend
        app.kubernetes.io/part-of: cookie-shop
    spec:
      containers:
        - name: backend
          image: backend:v1
          ports:
            - name: http
              containerPort: 80
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: COOKIES
              valueFrom:
                configMapKeyRef:
                  name: shop
                  key: cookies
          resources:
            requests:
              cpu: 10m
              memory: 4Mi
            limits:
              memory: 64Mi
          readinessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 5
---
apiVersion: v1
kind: Service
metadata:
  name: backend
  labels:
    app: backend
    app.kubernetes.io/part-of: cookie-shop
spec:
  selector:
    app: backend
  ports:
    - name: http
      port: 80
      targetPort: http
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: frontend
  labels:
    app: frontend
    app.kubernetes.io/part-of: cookie-shop
spec:
  replicas: 1
  selector:
    matchLabels:
      app: frontend
  template:
    metadata:
      labels:
        app: frontend
        app.kubernetes.io/part-of: cookie-shop
    spec:
      containers:
        - name: frontend
          image: frontend:v1
          ports:
            - name: http
              containerPort: 80
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: BACKEND_URL
              value: http://backend
            - name: K_SINK
              value: http://broker-ingress.knative-eventing.svc.cluster.local/$(NAMESPACE)/default
            - name: SHOP
              valueFrom:
                configMapKeyRef:
                  name: shop
                  key: name
          resources:
            requests:
              cpu: 10m
              memory: 4Mi
            limits:
              memory: 64Mi
          readinessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 5
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
---
apiVersion: v1
kind: Service
metadata:
  name: frontend
  labels:
    app: frontend
    app.kubernetes.io/part-of: cookie-shop
spec:
  type: NodePort
  selector:
    app: frontend
  ports:
    - name: http
      port: 80
      targetPort: http
      nodePort: 30080
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: packer
  labels:
    app: packer
    app.kubernetes.io/part-of: cookie-shop
  annotations:
    euston.dev/scale-to-zero: 10s
spec:
  selector:
    matchLabels:
      app: packer
  template:
    metadata:
      labels:
        app: packer
        app.kubernetes.io/part-of: cookie-shop
    spec:
      containers:
        - name: packer
          image: packer:v1
          ports:
            - name: http
              containerPort: 80
          resources:
            requests:
              cpu: 10m
              memory: 4Mi
            limits:
              memory: 64Mi
---
apiVersion: v1
kind: Service
metadata:
  name: packer
  labels:
    app: packer
    app.kubernetes.io/part-of: cookie-shop
spec:
  selector:
    app: packer
  ports:
    - name: http
      port: 80
      targetPort: http
---
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata:
  name: default
  labels:
    app.kubernetes.io/part-of: cookie-shop
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata:
  name: orders
  labels:
    app.kubernetes.io/part-of: cookie-shop
spec:
  broker: default
  filter:
    attributes:
      type: shop.order
  subscriber:
    ref:
      apiVersion: v1
      kind: Service
      name: packer
