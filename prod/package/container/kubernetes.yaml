# A three-node cluster on three Kubernetes nodes. Set the image, the storage class and the volume size.
#   kubectl apply -f kubernetes.yaml
#   kubectl exec granary-0 -- granary init --replicas 3     # prints two tokens
#   kubectl exec granary-1 -- granary join TOKEN1
#   kubectl exec granary-2 -- granary join TOKEN2
# Pods then reach S3 at http://granary:3900. For external access, add an ingress with TLS.
apiVersion: v1
kind: Service
metadata: {name: granary}
spec:
  selector: {app: granary}
  ports: [{name: s3, port: 3900}]
---
apiVersion: v1
kind: Service
metadata: {name: granary-nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must resolve each other before they become ready
  selector: {app: granary}
  ports: [{name: nodes, port: 3901}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: granary}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: granary}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: granary}
spec:
  serviceName: granary-nodes
  replicas: 3
  podManagementPolicy: Parallel # no node is ready before all have joined
  selector: {matchLabels: {app: granary}}
  template:
    metadata: {labels: {app: granary}}
    spec:
      enableServiceLinks: false # service variables would look like GRANARY_ settings
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector: {matchLabels: {app: granary}}
      containers:
        - name: granary
          image: granary:0.1.0
          env:
            - {name: GRANARY_NODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: GRANARY_NODE_ZONE, value: $(GRANARY_NODE_NAME)} # one zone per machine
            - {name: GRANARY_PEERS_ADVERTISE, value: "$(GRANARY_NODE_NAME).granary-nodes:3901"}
            - {name: GRANARY_S3_LISTEN, value: "0.0.0.0:3900"}
            - {name: GRANARY_S3_ALLOW_HTTP, value: "true"}
          ports: [{name: s3, containerPort: 3900}, {name: nodes, containerPort: 3901}]
          readinessProbe: {exec: {command: [granary, status, --ready]}, periodSeconds: 10, timeoutSeconds: 5}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Gi}}
