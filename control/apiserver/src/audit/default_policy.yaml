# The policy of an audit log without --audit-policy-file. It records no request or response body.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # Every access to credentials and containers.
  - level: Metadata
    resources:
      - resources: [secrets, serviceaccounts/token, pods/exec, pods/attach, pods/portforward, "*/proxy"]
  # Every download of data, and every operation on the cluster.
  - level: Metadata
    verbs: [get]
    resources:
      - resources: [persistentvolumeclaims/files]
      - {group: data.euston.dev, resources: [databases/data]}
      - {group: eventing.knative.dev, resources: [brokers/events, triggers/deadletters]}
      - {group: sources.knative.dev, resources: [pingsources/deadletters]}
  - level: Metadata
    nonResourceURLs: [/euston/v1/*]
  # Probes and discovery.
  - level: None
    verbs: [get, head]
    nonResourceURLs: [/healthz*, /livez*, /readyz*, /version, /metrics, /api, /api/*, /apis, /apis/*, /openapi/*]
  # Reads and periodic writes of the cluster's own components.
  - level: None
    userGroups: [system:nodes, "system:serviceaccounts:kube-system"]
    verbs: &reads [get, head, list, watch]
  - level: None
    users: &components [system:kube-controller-manager, system:kube-scheduler]
    verbs: *reads
  - level: None
    userGroups: [system:nodes, "system:serviceaccounts:kube-system"]
    resources: &periodic
      - resources: [events, nodes/status, pods/status]
      - {group: events.k8s.io}
      - {group: coordination.k8s.io, resources: [leases]}
      - {group: keyvalue.euston.dev, resources: [buckets/data]}
      - {group: data.euston.dev, resources: [databases/status]}
  - level: None
    users: *components
    resources: *periodic
  - level: Metadata
