# Three nodes, for Kubernetes 1.31 or newer. docs/operate/deploying.md says how to make the Secret `tercet`.
# On empty volumes the nodes wait for `tercet form`. No Job or hook runs it, because it would begin a second
# log whenever the volumes are missing.

# The names of the pods.
apiVersion: v1
kind: Service
metadata:
  name: tercet
  labels:
    app.kubernetes.io/name: tercet
spec:
  clusterIP: None
  # A node is ready only after it has found its peers by these names, and `tercet form` uses them, too.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tercet
  ports:
    - { name: client, port: 7101, targetPort: client }
    - { name: peer, port: 7201, targetPort: peer }
    - { name: kafka, port: 9092, targetPort: kafka }
---
# One address for clients that take only one. It leads to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: tercet-client
  labels:
    app.kubernetes.io/name: tercet
spec:
  selector:
    app.kubernetes.io/name: tercet
  ports:
    - { name: client, port: 7101, targetPort: client }
    # Kafka's clients begin here, and are then sent to the names of the pods.
    - { name: kafka, port: 9092, targetPort: kafka }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tercet
  labels:
    app.kubernetes.io/name: tercet
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: tercet
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tercet
  labels:
    app.kubernetes.io/name: tercet
spec:
  serviceName: tercet
  # This number does not change the members: `tercet member` does.
  replicas: 3
  # The pod tercet-1 is the node n1.
  ordinals:
    start: 1
  # No node is ready alone or before `tercet form`, so the pods must not wait for each other.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: tercet
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tercet
    spec:
      automountServiceAccountToken: false
      # The variables of these Services would begin with TERCET_, as the program's own do.
      enableServiceLinks: false
      # After preStop, a leader hands over and answers the requests in flight.
      terminationGracePeriodSeconds: 35
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each mount opens the data directory to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Two nodes on one machine would be a majority that fails at once.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: tercet
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: tercet
      containers:
        - name: tercet
          image: tercet:local
          # In a registry, this name would be somebody else's. With your own, say IfNotPresent.
          imagePullPolicy: Never
          args:
            - serve
            - --config=/etc/tercet/tercet.toml
            # The root of the volume belongs to root, and is open to the group.
            - --data=/var/lib/tercet/data
            # With IPv6, say [::] in all three.
            - --listen=0.0.0.0:7101
            - --peer-listen=0.0.0.0:7201
            - --kafka-listen=0.0.0.0:9092
          env:
            # An address cannot tell: it may have been another pod's, whose name still leads to it.
            - name: TERCET_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # A node answers only to names that it knows, and has these in its certificate.
            - name: TERCET_ORIGINS
              value: "https://tercet-client:7101,\
                https://tercet-client.$(NAMESPACE):7101,\
                https://tercet-client.$(NAMESPACE).svc:7101,\
                https://tercet-client.$(NAMESPACE).svc.cluster.local:7101"
          ports:
            - { name: client, containerPort: 7101 }
            - { name: peer, containerPort: 7201 }
            - { name: kafka, containerPort: 9092 }
          # A node answers once it has opened its log. A long one gets ten minutes.
          startupProbe:
            httpGet: { scheme: HTTPS, port: client, path: /livez }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          # This probe passes without a quorum, which no restart would bring back.
          livenessProbe:
            httpGet: { scheme: HTTPS, port: client, path: /livez }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { scheme: HTTPS, port: client, path: /readyz }
            # A node is ready when it has caught up. Only then is the next pod stopped.
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            # The node serves on until tercet-client no longer leads to it.
            preStop:
              sleep:
                seconds: 5
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            # There is no limit of the processor: a throttled leader misses its heartbeats.
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            # With a subPath, a new secret would not reach the node.
            - { name: config, mountPath: /etc/tercet, readOnly: true }
            - { name: data, mountPath: /var/lib/tercet }
      volumes:
        - name: config
          secret:
            secretName: tercet
            # A node refuses a secret that all users can read. It reads this one through fsGroup.
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
