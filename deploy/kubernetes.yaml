# A cluster of three nodes on Kubernetes. Build the image as the Dockerfile says, and write its name below.
#
# It needs two secrets. With the first, nodes without data create the cluster or join it:
#
#   kubectl create secret generic parley-join --from-literal=secret=$(openssl rand -hex 16)
#
# The second is the certificate for clients, with the names of the service and of each node. Take one
# from cert-manager or from your own authority, or make a self-signed one as below. The nodes use a
# renewed certificate without a restart.
#
#   openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=parley \
#     -keyout tls.key -out tls.crt -addext basicConstraints=critical,CA:FALSE \
#     -addext subjectAltName=DNS:parley,DNS:parley-0.parley-nodes,DNS:parley-1.parley-nodes,DNS:parley-2.parley-nodes,DNS:localhost
#   kubectl create secret tls parley-tls --cert tls.crt --key tls.key
#
# The cluster is closed from the start. This prints the invitation of the first user, who is an administrator:
#
#   kubectl exec parley-0 -- /bin/parley admin invite add --admin
#
# Clients in the same namespace use the cluster as parley:3000, with --ca tls.crt if it is self-signed.
# If browsers reach it under another name, set PARLEY_WEB_ORIGIN below: links then begin with that.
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
          image: parley:local
          env:
            - name: PARLEY_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: PARLEY_DATA, value: /data/node}
            - name: PARLEY_MEMBERS
              value: parley-0=parley-0.parley-nodes:7000,parley-1=parley-1.parley-nodes:7000,parley-2=parley-2.parley-nodes:7000
            - name: PARLEY_JOIN_SECRET
              valueFrom:
                secretKeyRef: {name: parley-join, key: secret}
            - {name: PARLEY_CLIENT_ADVERTISE, value: $(PARLEY_NAME).parley-nodes:3000}
            - {name: PARLEY_CLIENT_CERT, value: /tls/tls.crt}
            - {name: PARLEY_CLIENT_KEY, value: /tls/tls.key}
            - {name: PARLEY_OPS_LISTEN, value: ":8080"} # for the probe and Prometheus
            # for commands such as: kubectl exec parley-0 -- /bin/parley status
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
            - {name: tls, mountPath: /tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: parley-tls, defaultMode: 0400}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
