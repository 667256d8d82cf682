# Starts a new cluster on Kubernetes from a backup. Everything that is newer than the backup is lost.
# docs/operations.md says more about that. First write the name of your image below.
# backup.parley must be a full backup. The files of its messages are not restored this way.
#
#   kubectl scale statefulset parley --replicas 0
#   kubectl wait --for delete pod -l app=parley
#   kubectl apply -f kubernetes-restore.yaml
#   kubectl wait --for condition=Ready pod parley-restore
#   kubectl attach -i parley-restore < backup.parley
#   kubectl logs parley-restore             # must say: parley-0 is ready
#   kubectl delete pod parley-restore
#   kubectl delete pvc data-parley-1 data-parley-2
#   kubectl set env statefulset/parley PARLEY_JOIN=true
#   kubectl scale statefulset parley --replicas 3
#
# To recover the cluster from the data of parley-0 instead, change the args to
# [recover, --data, /data/node, --name, parley-0]. Then leave out 'kubectl attach' and the wait before it.
apiVersion: v1
kind: Pod
metadata:
  name: parley-restore
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      image: parley:local
      args: [restore, /dev/stdin, --data, /data/node, --name, parley-0]
      stdin: true
      stdinOnce: true
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-parley-0}
