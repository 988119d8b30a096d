# A gateway under Kubernetes; see docs/containers.md. It needs a Secret for conf.d and a PersistentVolumeClaim, both called tidegate.
apiVersion: apps/v1
kind: Deployment
metadata: { name: tidegate }
spec:
  replicas: 1
  # Only one process can open the store. In a rolling update the new pod would never become ready, and the old one never stop.
  strategy: { type: Recreate }
  selector: { matchLabels: { app: tidegate } }
  template:
    metadata: { labels: { app: tidegate } }
    spec:
      securityContext: { fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch }
      containers:
        - name: tidegate
          image: tidegate:VERSION   # as you have tagged and pushed it
          # The admin port opens after the store is recovered. Ten minutes, so that Kubernetes does not interrupt a long recovery.
          startupProbe: { httpGet: { path: /health/live, port: 9883 }, timeoutSeconds: 5, failureThreshold: 60 }
          livenessProbe: { httpGet: { path: /health/live, port: 9883 }, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /health/ready, port: 9883 }, timeoutSeconds: 5 }
          volumeMounts:
            - { name: config, mountPath: /etc/tidegate/conf.d }
            - { name: data, mountPath: /data }
      volumes:
        - { name: config, secret: { secretName: tidegate, defaultMode: 0440 } }
        - { name: data, persistentVolumeClaim: { claimName: tidegate } }
