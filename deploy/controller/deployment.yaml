apiVersion: v1
kind: Service
metadata:
  name: wingbeat-webhook
  namespace: flyte
  labels:
    app: wingbeat-controller
spec:
  selector:
    app: wingbeat-controller
  ports:
  - name: https
    port: 443
    targetPort: webhook
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: wingbeat-controller
  namespace: flyte
  labels:
    app: wingbeat-controller
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      app: wingbeat-controller
  template:
    metadata:
      labels:
        app: wingbeat-controller
      annotations:
        wingbeat.dev/settings: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
    spec:
      serviceAccountName: wingbeat-controller
      enableServiceLinks: false
      securityContext:
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
        runAsUser: 65532
        fsGroup: 65532
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app: wingbeat-controller
        matchLabelKeys:
        - pod-template-hash
      containers:
      - name: controller
        image: wingbeat:latest
        args:
        - wingbeat
        - controller
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: WINGBEAT_NAMESPACE
          value: flyte
        - name: WINGBEAT_WEBHOOK_PORT
          value: '9443'
        - name: WINGBEAT_STORAGE
          value: s3://bucket/prefix
        - name: WINGBEAT_ENDPOINT
          value: http://flyte-binary-http.flyte:8090
        ports:
        - name: health
          containerPort: 8081
        - name: webhook
          containerPort: 9443
        startupProbe:
          httpGet:
            path: /healthz
            port: health
          periodSeconds: 2
          timeoutSeconds: 6
          failureThreshold: 300
        livenessProbe:
          httpGet:
            path: /healthz
            port: health
          periodSeconds: 10
          timeoutSeconds: 6
          failureThreshold: 3
        readinessProbe:
          httpGet:
            path: /readyz
            port: health
          periodSeconds: 10
          timeoutSeconds: 6
          failureThreshold: 3
        resources:
          requests:
            cpu: 200m
            memory: 256Mi
          limits:
            memory: 1Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - name: tmp
          mountPath: /tmp
      volumes:
      - name: tmp
        emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: wingbeat-controller
  namespace: flyte
  labels:
    app: wingbeat-controller
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app: wingbeat-controller
