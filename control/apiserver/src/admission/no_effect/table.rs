//! The settings and kinds that have no effect. Default values are never listed, and neither are restrictions that every
//! sandbox meets, such as `runAsNonRoot` and dropped capabilities.

use euston_fields::Tree;
use euston_gateway::api::GROUP as GATEWAY_API;

/// Settings of some kinds.
pub(super) struct Section {
    /// Group, kind, and the path at which the patterns start.
    pub(super) kinds: &'static [(&'static str, &'static str, &'static str)],
    /// Restricts it to one namespace. Objects of others are not parsed.
    pub(super) namespace: Option<&'static str>,
    /// False for objects that another controller may act on.
    pub(super) applies: fn(&Tree<'_>) -> bool,
    /// Whether a cloud's load balancers act on these settings.
    pub(super) for_cloud: bool,
    pub(super) effect: &'static str,
    /// [Patterns](super::pattern), and the reason that they share.
    pub(super) rows: &'static [(&'static [&'static str], &'static str)],
}

const DEFAULT: Section = Section {
    kinds: &[],
    namespace: None,
    applies: |_| true,
    for_cloud: false,
    effect: "has no effect",
    rows: &[],
};

const PODS: &[(&str, &str, &str)] = &[
    ("", "Pod", ""),
    ("", "PodTemplate", "template"),
    ("", "ReplicationController", "spec.template"),
    ("apps", "DaemonSet", "spec.template"),
    ("apps", "Deployment", "spec.template"),
    ("apps", "ReplicaSet", "spec.template"),
    ("apps", "StatefulSet", "spec.template"),
    ("batch", "CronJob", "spec.jobTemplate.spec.template"),
    ("batch", "Job", "spec.template"),
    ("serving.knative.dev", "Configuration", "spec.template"),
    ("serving.knative.dev", "Service", "spec.template"),
];

pub(super) fn spec<'a>(object: &'a Tree<'_>, field: &str) -> Option<&'a str> {
    object.get("spec")?.get(field)?.as_str()
}

pub(super) const SECTIONS: &[Section] = &[
    Section {
        kinds: PODS,
        effect: "has no effect on a WebAssembly pod",
        rows: &[
            (
                &["spec.hostPID", "spec.hostIPC", "spec.shareProcessNamespace"],
                "a sandbox has no processes or shared memory",
            ),
            (
                &["spec.hostNetwork"],
                "the pod is in the pod network, and only its declared ports are opened on the node",
            ),
            (
                &[
                    "spec.dnsConfig",
                    "spec.dnsPolicy: Default",
                    "spec.dnsPolicy: None",
                ],
                "it sets only /etc/resolv.conf; the node looks up addresses in the cluster first, and then with its own resolver",
            ),
            (
                &[
                    "spec.securityContext.fsGroup*",
                    "spec.securityContext.supplementalGroups*",
                ],
                "a container has one group, and can access every file of its volumes",
            ),
            (
                &[
                    "spec.volumes[].*.defaultUser",
                    "spec.volumes[].*.items[].user",
                    "spec.volumes[].projected.sources[].*.user",
                    "spec.volumes[].projected.sources[].*.items[].user",
                    "spec.volumes[].emptyDir.mode",
                ],
                "the container's user owns every file, and modes restrict no guest",
            ),
            (
                &[
                    "spec.containers[].securityContext.privileged",
                    "spec.containers[].securityContext.capabilities.add",
                    "spec.containers[].securityContext.procMount: Unmasked",
                ],
                "a sandbox cannot be given privileges",
            ),
            (
                &[
                    "spec.securityContext.sysctls",
                    "spec.securityContext.seLinux*",
                    "spec.containers[].securityContext.seLinuxOptions",
                    "spec.securityContext.*Profile.type: not RuntimeDefault",
                    "spec.containers[].securityContext.*Profile.type: not RuntimeDefault",
                    "spec.securityContext.windowsOptions",
                    "spec.containers[].securityContext.windowsOptions",
                    "spec.os.name: windows",
                    "metadata.annotations[*seccomp.security.alpha.kubernetes.io/*]",
                    "metadata.annotations[container.apparmor.security.beta.kubernetes.io/*]",
                ],
                "a sandbox has no operating system to configure",
            ),
            (
                &[
                    "spec.resourceClaims",
                    "spec.containers[].resources.claims",
                    "spec.containers[].volumeDevices",
                ],
                "a sandbox has no devices",
            ),
            (
                &[
                    "spec.containers[].volumeMounts[].mountPropagation: not None",
                    "spec.containers[].volumeMounts[].bindMountOptions",
                    "spec.volumes[].emptyDir.medium: HugePages*",
                ],
                "volumes are directories, not kernel mounts",
            ),
            (
                &["spec.containers[].lifecycle.stopSignal"],
                "there is only one stop signal",
            ),
            (
                &["spec.containers[].*Probe.*.host"],
                "probes always go to the pod; httpGet only sends it as the Host header",
            ),
            (
                &[
                    "spec.containers[].*Probe.httpGet.protocol",
                    "spec.containers[].*Probe.grpc.mode: TLS",
                ],
                "the node selects the protocol of a probe",
            ),
            (
                &["spec.containers[].ports[].protocol: SCTP"],
                "the pod network has only TCP and UDP",
            ),
            (
                &["spec.resources.limits"],
                "only the limits of containers are enforced",
            ),
            (&["spec.schedulingGroup"], "pods are scheduled individually"),
            (
                &["spec.evictionResponders"],
                "evictions do not wait for responders",
            ),
            (
                &[
                    "metadata.annotations[kubernetes.io/ingress-bandwidth]",
                    "metadata.annotations[kubernetes.io/egress-bandwidth]",
                    "metadata.annotations[k8s.v1.cni.cncf.io/networks]",
                ],
                "the pod network has no CNI plugins",
            ),
            (
                &["metadata.annotations[euston.dev/http-ports]"],
                "set it on the Service",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: PODS,
        effect: "is not supported",
        rows: &[(
            &[
                "spec.volumes[].csi",
                "spec.volumes[].nfs",
                "spec.volumes[].iscsi",
                "spec.volumes[].fc",
                "spec.volumes[].rbd",
                "spec.volumes[].cephfs",
                "spec.volumes[].glusterfs",
                "spec.volumes[].cinder",
                "spec.volumes[].awsElasticBlockStore",
                "spec.volumes[].azure*",
                "spec.volumes[].*PersistentDisk",
                "spec.volumes[].flexVolume",
                "spec.volumes[].flocker",
                "spec.volumes[].portworxVolume",
                "spec.volumes[].quobyte",
                "spec.volumes[].scaleIO",
                "spec.volumes[].storageos",
                "spec.volumes[].vsphereVolume",
                "spec.volumes[].projected.sources[].clusterTrustBundle",
                "spec.volumes[].projected.sources[].podCertificate",
            ],
            "nodes cannot mount it, so a container that uses it does not start",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[
            ("apps", "Deployment", ""),
            ("apps", "StatefulSet", ""),
            ("apps", "DaemonSet", ""),
            ("batch", "Job", ""),
            ("batch", "CronJob", ""),
        ],
        // A controller may copy its own annotations to both places.
        applies: |object| {
            object
                .get("metadata")
                .and_then(|meta| meta.get("ownerReferences"))
                .is_none()
        },
        rows: &[
            (
                &["metadata.annotations[euston.dev/http-ports]"],
                "set it on the Service",
            ),
            (
                &[
                    "metadata.annotations[euston.dev/request-timeout-seconds]",
                    "metadata.annotations[euston.dev/response-start-timeout-seconds]",
                    "metadata.annotations[euston.dev/idle-timeout-seconds]",
                    "metadata.annotations[euston.dev/response-size-limit]",
                    "metadata.annotations[euston.dev/requests-at-once]",
                    "metadata.annotations[euston.dev/delivery-paths]",
                    "metadata.annotations[euston.dev/sandbox-requests]",
                    "metadata.annotations[euston.dev/sandbox-requests-at-once]",
                    "metadata.annotations[euston.dev/workers]",
                ],
                "set it on the pod template",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[
            ("batch", "Job", ""),
            ("batch", "CronJob", "spec.jobTemplate"),
        ],
        rows: &[(&["spec.scheduling"], "pods are scheduled individually")],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "Service", "")],
        rows: &[
            (
                &["spec.ports[].protocol: SCTP"],
                "the pod network has only TCP and UDP",
            ),
            (
                &["metadata.annotations[service.alpha.kubernetes.io/tolerate-unready-endpoints]"],
                "use spec.publishNotReadyAddresses",
            ),
            (
                &["metadata.labels[service.kubernetes.io/service-proxy-name]"],
                "nodes route every Service",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "Service", "")],
        applies: |service| spec(service, "loadBalancerClass").is_none(),
        for_cloud: true,
        rows: &[
            (
                &["spec.loadBalancerIP"],
                "the load balancer's addresses are those of the nodes; use spec.externalIPs for others",
            ),
            (
                &[
                    "metadata.annotations[service.beta.kubernetes.io/*]",
                    "metadata.annotations[networking.gke.io/*]",
                    "metadata.annotations[cloud.google.com/*]",
                    "metadata.annotations[metallb.*]",
                ],
                "the nodes are the load balancer, and follow only the spec",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[("networking.k8s.io", "Ingress", "")],
        effect: "has no effect on the built-in gateway",
        rows: &[
            (
                &[
                    "spec.defaultBackend.resource",
                    "spec.rules[].http.paths[].backend.resource",
                ],
                "backends must be Services",
            ),
            (
                &[
                    "metadata.annotations[cert-manager.io/duration]",
                    "metadata.annotations[cert-manager.io/renew-before*]",
                    "metadata.annotations[cert-manager.io/common-name]",
                    "metadata.annotations[cert-manager.io/private-key-*]",
                    "metadata.annotations[acme.cert-manager.io/*]",
                ],
                "the built-in ACME client has no settings per certificate",
            ),
            (
                &[
                    "metadata.annotations[*ingress.kubernetes.io/*]",
                    "metadata.annotations[kubernetes.io/ingress.global-static-ip-name]",
                    "metadata.annotations[nginx.org/*]",
                    "metadata.annotations[haproxy.org/*]",
                    "metadata.annotations[konghq.com/*]",
                    "metadata.annotations[projectcontour.io/*]",
                ],
                "it is an annotation of another ingress controller that the gateway does not implement",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[
            (GATEWAY_API, "HTTPRoute", ""),
            (GATEWAY_API, "GRPCRoute", ""),
        ],
        effect: "has no effect on the built-in gateway",
        rows: &[
            (
                &[
                    "spec.rules[].retry",
                    "spec.rules[].sessionPersistence",
                    "spec.useDefaultGateways",
                ],
                "experimental fields are not supported",
            ),
            (
                &["metadata.annotations[*ingress.kubernetes.io/*]"],
                "it configures an Ingress",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[(GATEWAY_API, "Gateway", "")],
        effect: "has no effect on the built-in gateway",
        rows: &[
            (&["spec.tls.backend"], "it uses no TLS to backends"),
            (&["spec.listeners[].tls.options"], "it has no TLS options"),
            (
                &[
                    "spec.infrastructure.labels",
                    "spec.infrastructure.annotations",
                ],
                "it creates no objects for a Gateway",
            ),
            (&["spec.allowedListeners"], "ListenerSets are not supported"),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[
            ("networking.k8s.io", "Ingress", ""),
            (GATEWAY_API, "HTTPRoute", ""),
            (GATEWAY_API, "GRPCRoute", ""),
        ],
        rows: &[(
            &["metadata.annotations[euston.dev/*]"],
            "the annotations of an Ingress or a route are force-tls, client-rate-limit, request-size-limit, basic-auth-secret, auth-url, auth-response-headers, auth-signin, hsts, compression and access-log",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[
            (GATEWAY_API, "Gateway", ""),
            (GATEWAY_API, "GatewayClass", ""),
            ("networking.k8s.io", "IngressClass", ""),
            ("", "Service", ""),
        ],
        rows: &[(
            &[
                "metadata.annotations[euston.dev/force-tls]",
                "metadata.annotations[euston.dev/client-rate-limit]",
                "metadata.annotations[euston.dev/request-size-limit]",
                "metadata.annotations[euston.dev/basic-auth-secret]",
                "metadata.annotations[euston.dev/auth-url]",
                "metadata.annotations[euston.dev/auth-response-headers]",
                "metadata.annotations[euston.dev/compression]",
                "metadata.annotations[euston.dev/access-log]",
            ],
            "set it on an Ingress or a route",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[
            (GATEWAY_API, "Gateway", ""),
            (GATEWAY_API, "GatewayClass", ""),
        ],
        rows: &[(
            &[
                "metadata.annotations[euston.dev/trusted-proxies]",
                "metadata.annotations[euston.dev/reserved-hosts]",
                "metadata.annotations[euston.dev/isolate-teams]",
            ],
            "set it on an IngressClass, where it applies to Gateways too",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("networking.k8s.io", "IngressClass", "")],
        applies: |class| spec(class, "controller") == Some("euston.dev/gateway"),
        rows: &[(&["spec.parameters"], "the gateway has no parameters")],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "Namespace", "")],
        rows: &[(
            &["metadata.annotations[scheduler.alpha.kubernetes.io/*]"],
            "namespaces add no node selectors or tolerations; use a MutatingAdmissionPolicy",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "Node", "")],
        rows: &[
            (&["spec.externalID"], "use spec.providerID"),
            (
                &["spec.configSource", "spec.podPreemptionPolicy"],
                "nodes are configured by their flags",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "Node", "")],
        for_cloud: true,
        rows: &[(
            &["metadata.labels[node.kubernetes.io/exclude-from-external-load-balancers]"],
            "every node serves LoadBalancer Services",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "ServiceAccount", "")],
        rows: &[(
            &["metadata.annotations[kubernetes.io/enforce-mountable-secrets]: true"],
            "a pod can mount any Secret of its namespace",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "PersistentVolume", "")],
        rows: &[(
            &["spec.mountOptions", "spec.local.fsType"],
            "volumes are directories, not kernel mounts",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "PersistentVolume", "")],
        effect: "is not supported",
        rows: &[
            (
                &[
                    "spec.csi.driver: not local-path.euston.dev",
                    "spec.nfs",
                    "spec.iscsi",
                    "spec.fc",
                    "spec.rbd",
                    "spec.cephfs",
                    "spec.glusterfs",
                    "spec.cinder",
                    "spec.awsElasticBlockStore",
                    "spec.azure*",
                    "spec.*PersistentDisk",
                    "spec.flexVolume",
                    "spec.flocker",
                    "spec.portworxVolume",
                    "spec.quobyte",
                    "spec.scaleIO",
                    "spec.storageos",
                    "spec.vsphereVolume",
                    "spec.volumeMode: Block",
                ],
                "nodes cannot mount it, so a container that uses it does not start",
            ),
            (
                &["spec.persistentVolumeReclaimPolicy: Recycle"],
                "the volume fails when it is released",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "PersistentVolumeClaim", "")],
        rows: &[(
            &["spec.volumeAttributesClassName", "spec.resources.limits"],
            "volumes have no attributes, and take their size from the request",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("node.k8s.io", "RuntimeClass", "")],
        rows: &[(
            &[
                "handler: runc",
                "handler: runsc",
                "handler: gvisor",
                "handler: kata*",
                "handler: nvidia*",
            ],
            "every pod runs in the built-in WebAssembly runtime",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("coordination.k8s.io", "Lease", "")],
        rows: &[(
            &["spec.strategy", "spec.preferredHolder"],
            "there is no coordinated leader election",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[
            ("flowcontrol.apiserver.k8s.io", "FlowSchema", ""),
            (
                "flowcontrol.apiserver.k8s.io",
                "PriorityLevelConfiguration",
                "",
            ),
        ],
        rows: &[(
            &["metadata.name: catch-all"],
            "the spec of a mandatory object is fixed, and is restored",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("flowcontrol.apiserver.k8s.io", "FlowSchema", "")],
        rows: &[(
            &["metadata.name: exempt"],
            "the spec of a mandatory object is fixed, and is restored",
        )],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "ConfigMap", "")],
        namespace: Some("kube-system"),
        rows: &[
            (
                &[
                    "metadata.name: coredns",
                    "metadata.name: coredns-custom",
                    "metadata.name: kube-dns",
                    "metadata.name: node-local-dns",
                ],
                "DNS is built into the nodes",
            ),
            (
                &[
                    "metadata.name: kube-proxy",
                    "metadata.name: kubelet-config",
                    "metadata.name: kubeadm-config",
                    "metadata.name: local-path-config",
                    "metadata.name: aws-auth",
                ],
                "servers and nodes are configured by their flags",
            ),
        ],
        ..DEFAULT
    },
    Section {
        kinds: &[("", "ConfigMap", "")],
        namespace: Some("ingress-nginx"),
        effect: "has no effect on the built-in gateway",
        rows: &[(
            &[
                "metadata.name: ingress-nginx-controller",
                "metadata.name: tcp-services",
                "metadata.name: udp-services",
            ],
            "it configures another ingress controller",
        )],
        ..DEFAULT
    },
];

/// Group, kinds and reason.
pub(super) const UNUSED_KINDS: &[(&str, &[&str], &str)] = &[
    (
        GATEWAY_API,
        &["TCPRoute", "TLSRoute", "UDPRoute"],
        "the built-in gateway supports only HTTPRoute and GRPCRoute; use a LoadBalancer Service",
    ),
    (
        GATEWAY_API,
        &["BackendTLSPolicy", "ListenerSet"],
        "the built-in gateway does not support it",
    ),
    (
        "storage.k8s.io",
        &[
            "CSIDriver",
            "CSINode",
            "CSIStorageCapacity",
            "VolumeAttachment",
            "VolumeAttributesClass",
        ],
        "nodes and the scheduler do not use CSI drivers",
    ),
    (
        "resource.k8s.io",
        &[
            "DeviceClass",
            "DeviceTaintRule",
            "ResourceClaim",
            "ResourceClaimTemplate",
            "ResourceSlice",
        ],
        "devices are never allocated, because a sandbox has none",
    ),
];
