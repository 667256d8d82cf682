# A cluster of three nodes on Kubernetes. First make the certificates and a secret with them:
#
#   parley certs --hosts parley,parley-0.parley-nodes,parley-1.parley-nodes,parley-2.parley-nodes,localhost \
#     parley-0 parley-1 parley-2
#   mv certs/ca-key.pem .         # keep it, but not in the secret: it can issue certificates for new nodes
#   kubectl create secret generic parley-certs --from-file=certs
#   kubectl create secret generic parley-join --from-literal=secret=$(openssl rand -hex 16)
#
# Build the image as the Dockerfile says, and write its name below. Clients in the same namespace use
# the cluster as parley:3000, with TLS and ca.pem.
apiVersion: v1
kind: Service
metadata:
  name: parley
  labels: {app: parley}
spec:
  selector: {app: parley}
  ports:
    - {name: clients, port: 3000}
---
# The nodes find each other by the names of this service, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: parley-nodes
  labels: {app: parley}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: parley}
  ports:
    - {name: clients, port: 3000}
    - {name: nodes, port: 7000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: parley
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: parley}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: parley
  labels: {app: parley}
spec:
  serviceName: parley-nodes
  replicas: 3
  podManagementPolicy: Parallel # a new cluster begins when all nodes are there
  selector:
    matchLabels: {app: parley}
  template:
    metadata:
      labels: {app: parley}
    spec:
      enableServiceLinks: false # they would set variables such as PARLEY_PORT
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app: parley}
      containers:
        - name: parley
          image: parley:latest
          env:
            - name: PARLEY_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: PARLEY_DATA, value: /data/node}
            - {name: PARLEY_CERTS, value: /certs}
            - name: PARLEY_MEMBERS
              value: parley-0=parley-0.parley-nodes:7000,parley-1=parley-1.parley-nodes:7000,parley-2=parley-2.parley-nodes:7000
            - name: PARLEY_JOIN_SECRET
              valueFrom:
                secretKeyRef: {name: parley-join, key: secret}
            - {name: PARLEY_CLIENT_ADVERTISE, value: $(PARLEY_NAME).parley-nodes:3000}
            - {name: PARLEY_OPS_LISTEN, value: ":8080"} # for the probe and Prometheus
            # for commands such as: kubectl exec parley-0 -- /bin/parley status
            - {name: PARLEY_SERVERS, value: "localhost:3000"}
            - {name: PARLEY_CA, value: /certs/ca.pem}
            - {name: PARLEY_ADMIN_SOCKET, value: /data/node/admin.sock}
          ports:
            - {name: clients, containerPort: 3000}
            - {name: nodes, containerPort: 7000}
            - {name: ops, containerPort: 8080}
          # There is no liveness probe, because a node exits by itself if it cannot continue.
          readinessProbe:
            httpGet: {path: /readyz, port: ops}
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        - name: certs
          secret: {secretName: parley-certs, defaultMode: 0400}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
