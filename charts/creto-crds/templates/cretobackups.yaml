# Generated from crds/src by `make crds`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
  name: cretobackups.cretoai.io
spec:
  group: cretoai.io
  names:
    categories:
    - cretoai
    kind: CretoBackup
    plural: cretobackups
    singular: cretobackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      priority: 1
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.node
      name: Node
      type: string
    - format: int64
      jsonPath: .status.sequence
      name: Sequence
      type: integer
    - jsonPath: .status.summary.size
      name: Size
      type: string
    - description: Data that the bucket lacked
      jsonPath: .status.summary.newData
      name: New Data
      type: string
    - jsonPath: .status.summary.duration
      name: Duration
      type: string
    - description: Time since the backup was verified
      jsonPath: .status.verifiedAt
      name: Verified
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.id
      name: Id
      priority: 1
      type: string
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "A backup of a CretoCluster: read from a follower, uploaded to the cluster's bucket, downloaded again and verified."
        properties:
          spec:
            description: One backup of a CretoCluster.
            properties:
              cluster:
                description: |-
                  Name of the CretoCluster in this namespace. Its `spec.backup` says where the backup goes.
                  Immutable.
                maxLength: 40
                minLength: 1
                type: string
            required:
            - cluster
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of a backup.
            nullable: true
            properties:
              archiveComplete:
                description: >-
                  Whether that archive held the whole ledger, so that it may replace an earlier
                  destination.
                nullable: true
                type: boolean
              archiveIds:
                description: IDs by which the nodes recognize the archive that holds the backup.
                items:
                  type: string
                type: array
              blockedSince:
                description: Time since which the backup cannot proceed. `message` has the cause.
                format: date-time
                nullable: true
                type: string
              chainHash:
                description: Chain hash after that sequence, 64 hexadecimal digits.
                nullable: true
                type: string
              chainId:
                description: Id of the chain, 64 hexadecimal digits.
                nullable: true
                type: string
              conditions:
                description: |-
                  Conditions Ready, Reconciling and Stalled, for tools that wait. Admitted is present only as
                  False, while the API server rejects a Job or a pod of the backup.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              destination:
                description: The destination to which the backup was uploaded. A restore reads from it.
                nullable: true
                properties:
                  azure:
                    description: A container of Azure Blob Storage.
                    nullable: true
                    properties:
                      account:
                        description: Name of the storage account.
                        maxLength: 24
                        minLength: 3
                        type: string
                        x-kubernetes-validations:
                        - message: "account is the storage account's name alone: lower-case letters and digits"
                          rule: self.matches('^[a-z0-9]+$')
                      caConfigMap:
                        description: ConfigMap in this namespace whose key "ca.crt" holds the server's CA.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      container:
                        description: Name of the container, which must exist.
                        maxLength: 63
                        minLength: 3
                        type: string
                        x-kubernetes-validations:
                        - message: give the name alone, in lower case and without a scheme; a path goes into prefix
                          rule: self.matches('^[a-z0-9._-]+$')
                      credentialsSecret:
                        description: |-
                          Secret in this namespace. Azure: AZURE_STORAGE_KEY, or AZURE_STORAGE_SAS_TOKEN, or
                          AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET. Google: a JSON key in
                          GOOGLE_SERVICE_ACCOUNT_KEY. Omit it for workload identity.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      endpoint:
                        description: |-
                          URL of the server. The default is "https://ACCOUNT.blob.core.windows.net" for Azure, and
                          "https://storage.googleapis.com" for Google.
                        maxLength: 300
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: an endpoint starts with https:// (or http:// inside the cluster); add it
                          rule: self.startsWith('https://') || self.startsWith('http://')
                      prefix:
                        description: >-
                          Prefix of all object names, so that several installations can share a bucket or
                          container.
                        maxLength: 200
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - account
                    - container
                    type: object
                  encryptionSecret:
                    description: |-
                      Secret in this namespace whose key CRETO_BACKUP_KEY holds 64 hexadecimal digits. Backups are
                      encrypted with it before the upload, and cannot be read without it. For `spec.backup`, the
                      default is `NAME-backup-key`, which the operator generates.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  gcs:
                    description: A bucket of Google Cloud Storage.
                    nullable: true
                    properties:
                      bucket:
                        description: Name of the bucket, which must exist.
                        maxLength: 222
                        minLength: 3
                        type: string
                        x-kubernetes-validations:
                        - message: give the name alone, in lower case and without a scheme; a path goes into prefix
                          rule: self.matches('^[a-z0-9._-]+$')
                      caConfigMap:
                        description: ConfigMap in this namespace whose key "ca.crt" holds the server's CA.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      credentialsSecret:
                        description: |-
                          Secret in this namespace. Azure: AZURE_STORAGE_KEY, or AZURE_STORAGE_SAS_TOKEN, or
                          AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET. Google: a JSON key in
                          GOOGLE_SERVICE_ACCOUNT_KEY. Omit it for workload identity.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      endpoint:
                        description: |-
                          URL of the server. The default is "https://ACCOUNT.blob.core.windows.net" for Azure, and
                          "https://storage.googleapis.com" for Google.
                        maxLength: 300
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: an endpoint starts with https:// (or http:// inside the cluster); add it
                          rule: self.startsWith('https://') || self.startsWith('http://')
                      prefix:
                        description: >-
                          Prefix of all object names, so that several installations can share a bucket or
                          container.
                        maxLength: 200
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - bucket
                    type: object
                  instanceMetadata:
                    description: |-
                      Allows credentials from the cloud's metadata service: an EC2 instance role, an Azure managed
                      identity, or GKE Workload Identity. The default is false.
                    nullable: true
                    type: boolean
                  s3:
                    description: A bucket of Amazon S3 or a compatible server.
                    nullable: true
                    properties:
                      bucket:
                        description: Name of the bucket, which must exist.
                        maxLength: 63
                        minLength: 3
                        type: string
                      caConfigMap:
                        description: |-
                          ConfigMap in this namespace whose key "ca.crt" holds the server's CA or its self-signed
                          certificate. The default is the image's trust store.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      credentialsSecret:
                        description: |-
                          Secret in this namespace with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally
                          AWS_SESSION_TOKEN. Omit it for IRSA or EKS Pod Identity.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      endpoint:
                        description: |-
                          URL of the server, without the bucket, such as "https://minio.storage.svc:9000". The default
                          is the AWS endpoint of the region.
                        maxLength: 300
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: an endpoint starts with https:// (or http:// inside the cluster); add it
                          rule: self.startsWith('https://') || self.startsWith('http://')
                      kmsKeyId:
                        description: |-
                          ID or alias of the AWS KMS key for server-side encryption. The default is the bucket's
                          setting.
                        maxLength: 2048
                        minLength: 1
                        nullable: true
                        type: string
                      prefix:
                        description: Prefix of all object names, so that several installations can share a bucket.
                        maxLength: 200
                        minLength: 1
                        nullable: true
                        type: string
                      region:
                        default: us-east-1
                        description: Region of the bucket.
                        maxLength: 64
                        minLength: 1
                        type: string
                      virtualHosted:
                        default: false
                        description: Use virtual-hosted-style requests instead of path-style ones.
                        type: boolean
                    required:
                    - bucket
                    type: object
                  serviceAccountName:
                    description: |-
                      ServiceAccount of the Jobs that access this destination, for workload identity. Its
                      Kubernetes API token is not mounted.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: a destination needs exactly one of s3, azure and gcs
                  rule: "(has(self.s3) ? 1 : 0) + (has(self.azure) ? 1 : 0) + (has(self.gcs) ? 1 : 0) == 1"
              expiredSequence:
                description: Last sequence that had expired in the bucket when the backup was made.
                format: int64
                nullable: true
                type: integer
              failures:
                description: Failed attempts, with their nodes and causes.
                items:
                  description: A failed attempt.
                  properties:
                    message:
                      description: Reason of the failure.
                      type: string
                    node:
                      description: Name of its pod.
                      type: string
                  required:
                  - message
                  - node
                  type: object
                maxItems: 8
                type: array
              firstSequence:
                description: First sequence in the backup.
                format: int64
                nullable: true
                type: integer
              id:
                description: >-
                  Id of the backup in the bucket. With the chain id it is all that a restore
                  needs.
                nullable: true
                type: string
              keyId:
                description: ID of the key that encrypts the backup.
                nullable: true
                type: string
              message:
                description: Progress of the backup, or the reason why it waits or failed, with the fix.
                nullable: true
                type: string
              missingRecords:
                description: >-
                  Earlier records that the destination must hold, but could not supply at the
                  verification.
                nullable: true
                type: string
              newBytes:
                description: Bytes of it that the bucket lacked.
                format: int64
                nullable: true
                type: integer
              node:
                description: Pod that the backup is or was read from.
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              payloads:
                description: Number of payloads in the backup.
                format: int64
                nullable: true
                type: integer
              phase:
                description: >-
                  Pending, Running, Verifying, Completed or Failed. Completed backups are
                  verified.
                nullable: true
                type: string
              place:
                description: Location of the backup, such as "s3://chains/prod".
                nullable: true
                type: string
              rereadOverdueBytes:
                description: Bytes that were due for re-reading, but exceeded `spec.backup.rereadLimitMb`.
                format: int64
                nullable: true
                type: integer
              restoreBytes:
                description: Minimum bytes that a volume needs to restore the whole backup.
                format: int64
                nullable: true
                type: integer
              sequence:
                description: Last sequence in the backup.
                format: int64
                nullable: true
                type: integer
              sizeBytes:
                description: Bytes of the backup in the bucket.
                format: int64
                nullable: true
                type: integer
              startedAt:
                description: Time at which the first attempt started.
                format: date-time
                nullable: true
                type: string
              summary:
                description: The columns of `kubectl get`.
                nullable: true
                properties:
                  duration:
                    description: Duration of the upload, such as "42s".
                    type: string
                  newData:
                    description: Part of it that was new, such as "16 MiB".
                    type: string
                  size:
                    description: Size in the bucket, such as "1.2 GiB".
                    type: string
                required:
                - duration
                - newData
                - size
                type: object
              uploadedAt:
                description: Time at which the backup was in the bucket.
                format: date-time
                nullable: true
                type: string
              verifiedAt:
                description: Time at which the backup was verified against a quorum's certificate.
                format: date-time
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: CretoBackup
        type: object
        x-kubernetes-validations:
        - fieldPath: .spec.cluster
          message: "spec.cluster is immutable: a backup is of one cluster; create another CretoBackup"
          rule: self.spec.cluster == oldSelf.spec.cluster
    served: true
    storage: true
    subresources:
      status: {}
