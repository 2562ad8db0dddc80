# Three nodes in Kubernetes: see "Kubernetes" in keva help containers. Set the image below, and create the secret first:
#
#   keva secret keva.secret
#   kubectl create secret generic keva --from-file=keva.secret
#   kubectl apply -f kubernetes.yml
#
# The pods meet the "restricted" Pod Security Standard.
apiVersion: v1
kind: Service
metadata:
  name: keva
spec:
  # Headless: it gives the pods the names keva-0.keva, keva-1.keva and keva-2.keva.
  clusterIP: None
  # No pod is ready until the pods have found one another by these names.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: keva}
  ports:
    - {name: nodes, port: 8370}
    - {name: clients, port: 8380}
---
apiVersion: v1
kind: Service
metadata:
  name: keva-ready
spec:
  # One address that leads only to ready nodes, for clients that take a single name, such as curl.
  selector: {app.kubernetes.io/name: keva}
  ports:
    - {name: clients, port: 8380}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: keva
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: keva}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: keva
spec:
  serviceName: keva
  replicas: 3
  # The first pod cannot become ready without the others. With this policy, an update stops a pod even while another one is
  # down: apply changes as "Upgrade in Kubernetes" in keva help containers says.
  # The disruption budget does not apply to updates.
  podManagementPolicy: Parallel
  # kube-proxy applies at most one change a second. It must be done with the new pod when the next one stops.
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: keva}
  template:
    metadata:
      labels: {app.kubernetes.io/name: keva}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Each pod needs a host of its own to survive the loss of a host. With fewer hosts, pods share one.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: keva}
      containers:
        - name: keva
          image: keva:0.10.0
          args:
            # More replicas join by the same three names. After a restore, start keva-0 alone, so that the others join it.
            - --join=keva-0.keva.$(NAMESPACE).svc,keva-1.keva.$(NAMESPACE).svc,keva-2.keva.$(NAMESPACE).svc
            - --secret-file=/run/secrets/keva/keva.secret
            # The other names that clients may use. The node's certificate has them, too.
            # If the namespace is a number, remove the three names that end with it: they are not host names.
            - --host-names=$(POD).keva,$(POD).keva.$(NAMESPACE),$(POD).keva.$(NAMESPACE).svc.cluster.local,keva,keva.$(NAMESPACE),keva.$(NAMESPACE).svc,keva.$(NAMESPACE).svc.cluster.local,keva-ready,keva-ready.$(NAMESPACE),keva-ready.$(NAMESPACE).svc,keva-ready.$(NAMESPACE).svc.cluster.local
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: nodes, containerPort: 8370}
            - {name: clients, containerPort: 8380}
          # A node answers only after it has read its data.
          startupProbe:
            httpGet: {path: /livez, port: clients}
            periodSeconds: 2
            failureThreshold: 300
          # Not /readyz: a restart does not help a node whose peers are down.
          livenessProbe:
            httpGet: {path: /livez, port: clients}
            timeoutSeconds: 10
            failureThreshold: 6
          # The node has its vote and is up to date, so a rolling update may stop the next one.
          readinessProbe:
            httpGet: {path: /readyz, port: clients}
            # A new pod has a new address, and CoreDNS caches the old one for 30 seconds. The next pod must not stop earlier,
            # or all three names can lead to old addresses. minReadySeconds cannot ensure that: evictions ignore it, and so do
            # updates of parallel pods before Kubernetes 1.34.
            # If your DNS caches for more than 30 seconds, raise this delay.
            initialDelaySeconds: 35
            periodSeconds: 5
            timeoutSeconds: 6
          # The node keeps serving until keva-ready no longer leads to it. Otherwise a client could wait for an address that
          # is gone. Before Kubernetes 1.30, delete the next three lines.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          # Keva reads this limit, and refuses writes that would exceed it.
          resources:
            requests: {cpu: 50m, memory: 256Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /run/secrets/keva, readOnly: true}
      volumes:
        - name: secret
          # 288 is 0440: the group of fsGroup may read it.
          secret: {secretName: keva, defaultMode: 288}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 2Gi}
