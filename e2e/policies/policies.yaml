# A namespace as a platform team hands it out. The test adds a webhook that injects sidecars.
apiVersion: v1
kind: Namespace
metadata:
  name: ledger
  labels: {pod-security.kubernetes.io/enforce: restricted, policies: strict}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: memory, labels: {team: platform}}
spec:
  hard: {limits.memory: 16Gi, count/statefulsets.apps: "1"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: ownership}
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        resources: ["*"]
        operations: [CREATE, UPDATE]
        scope: Namespaced
  matchConditions:
    - name: not-of-kubernetes
      expression: request.kind.kind != 'Event' && !(request.?name.orValue('') in ['default', 'kube-root-ca.crt'])
  validations:
    - expression: object.metadata.?labels.team.hasValue()
      message: every object needs the label team
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: ownership}
spec:
  policyName: ownership
  validationActions: [Deny]
  matchResources:
    namespaceSelector: {matchLabels: {policies: strict}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local-path-new}
provisioner: creto.test/host-path
volumeBindingMode: WaitForFirstConsumer
