# The load that proves, as a Job against a KafkaCluster: kubectl apply -f bench/job.yaml; its log ends with the summary.
# It succeeds if all is well, and fails at once if the log was judged bad or could not be judged.
apiVersion: batch/v1
kind: Job
metadata:
  name: ottla-verify
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: verify
          image: ottla-verify:0.4.0
          args:
            - --bootstrap=demo-internal-bootstrap:9092 # CLUSTER-LISTENER-bootstrap
            - --rate=1000
            - --seconds=60
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
