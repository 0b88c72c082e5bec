{{- if (.Values.crds).install }}
# Generated from crds/src by `make crds`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
  name: cretoclusters.cretoai.io
spec:
  group: cretoai.io
  names:
    categories:
    - cretoai
    kind: CretoCluster
    plural: cretoclusters
    shortNames:
    - creto
    singular: cretocluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - description: Nodes that are participating / all nodes
      jsonPath: .status.summary.nodes
      name: Nodes
      type: string
    - description: Whether a quorum is available, and how many validators it needs
      jsonPath: .status.summary.quorum
      name: Quorum
      type: string
    - jsonPath: .status.summary.tolerates
      name: Tolerates
      type: string
    - jsonPath: .status.leader
      name: Leader
      type: string
    - format: int64
      jsonPath: .status.sequence
      name: Sequence
      type: integer
    - jsonPath: .status.version
      name: Version
      type: string
    - description: Age of the newest verified backup
      jsonPath: .status.lastBackup.time
      name: Last Backup
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - format: int64
      jsonPath: .status.view
      name: View
      priority: 1
      type: integer
    - format: int64
      jsonPath: .status.epoch
      name: Epoch
      priority: 1
      type: integer
    - description: Members against which the chain holds proof of a violation
      jsonPath: .status.summary.suspected
      name: Suspected
      priority: 1
      type: string
    - jsonPath: .status.summary.status
      name: Status
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "A chain of CretoAI nodes: validators that order payloads and tolerate faults in fewer than a third of their number."
        properties:
          spec:
            description: The specification of one chain of CretoAI nodes.
            properties:
              affinity:
                description: Affinity of the pods. The default is none.
                nullable: true
                properties:
                  nodeAffinity:
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            preference:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchFields:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                              type: object
                            weight:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          required:
                          - preference
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        properties:
                          nodeSelectorTerms:
                            items:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchFields:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                              type: object
                            type: array
                        required:
                        - nodeSelectorTerms
                        type: object
                    type: object
                  podAffinity:
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            podAffinityTerm:
                              properties:
                                labelSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                namespaces:
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            weight:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          required:
                          - podAffinityTerm
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            labelSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            matchLabelKeys:
                              items:
                                type: string
                              type: array
                            mismatchLabelKeys:
                              items:
                                type: string
                              type: array
                            namespaceSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            namespaces:
                              items:
                                type: string
                              type: array
                            topologyKey:
                              type: string
                          required:
                          - topologyKey
                          type: object
                        type: array
                    type: object
                  podAntiAffinity:
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            podAffinityTerm:
                              properties:
                                labelSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                  type: object
                                namespaces:
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            weight:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          required:
                          - podAffinityTerm
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            labelSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            matchLabelKeys:
                              items:
                                type: string
                              type: array
                            mismatchLabelKeys:
                              items:
                                type: string
                              type: array
                            namespaceSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            namespaces:
                              items:
                                type: string
                              type: array
                            topologyKey:
                              type: string
                          required:
                          - topologyKey
                          type: object
                        type: array
                    type: object
                type: object
              api:
                description: |-
                  The gateway, to which clients connect. By default it has TLS, and admits three clients by
                  their tokens. A chain of several owners has none.
                nullable: true
                properties:
                  accessLog:
                    description: Log every API request with its caller, URI and status. The default is false.
                    nullable: true
                    type: boolean
                  accessRecord:
                    description: |-
                      Store reads and refusals in the topic creto.access, and changes of principals and settings
                      in creto.admin. If the ledger takes no writes, `required` refuses reads, and `bestEffort`
                      queues their entries. `off` stores none. The default is `bestEffort`.
                    enum:
                    - required
                    - bestEffort
                    - "off"
                    - false
                    x-kubernetes-preserve-unknown-fields: true
                  anonymous:
                    description: |-
                      Let callers without a token submit and read. Beside `clients` or `tokens`, it lets writers
                      move to their tokens one by one. The default is false.
                    nullable: true
                    type: boolean
                  clients:
                    description: |-
                      Callers for which the operator creates the Secret `NAME-client-CLIENT`, with `token`, `url`
                      and `ca.crt`. A list replaces the default clients: `shipper` writes the topic audit,
                      `auditor` reads that and creto.access, and `monitor` collects anchors. An empty list admits
                      nobody.
                    items:
                      description: A caller of the gateway.
                      properties:
                        expiresAt:
                          description: Time from which gateways refuse the client, such as 2027-03-01T00:00:00Z.
                          format: date-time
                          nullable: true
                          type: string
                        name:
                          description: Name of the client, which entries show as their sender.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        overlapSeconds:
                          description: |-
                            Seconds for which the old token stays valid once the Secret has the new one. The default is
                            3600. With 0, a rotation revokes the old token at once, as a leak requires.
                          format: int32
                          maximum: 2592000.0
                          minimum: 0.0
                          nullable: true
                          type: integer
                        roles:
                          description: "Roles: submit, read, extract, monitor."
                          items:
                            maxLength: 16
                            pattern: ^(submit|read|extract|monitor)$
                            type: string
                          maxItems: 8
                          minItems: 1
                          type: array
                        secretAnnotations:
                          additionalProperties:
                            type: string
                          description: >-
                            Annotations of the client's Secret, such as those that copy it into another
                            namespace.
                          maxProperties: 16
                          type: object
                          x-kubernetes-validations:
                          - message: >-
                              spec.api.clients[].secretAnnotations must not have cretoai.io/*; use a prefix
                              of your own
                            rule: self.all(key, !key.startsWith('cretoai.io/'))
                        tokenGeneration:
                          description: Changing this number rotates the token.
                          format: int32
                          maximum: 2000000000.0
                          minimum: 0.0
                          nullable: true
                          type: integer
                        topicPrefixes:
                          description: |-
                            The roles also apply to topics that begin with one of these, such as "tenant-". Needs
                            `topics`, which may be empty.
                          items:
                            maxLength: 64
                            minLength: 1
                            pattern: ^[-A-Za-z0-9._:/]+$
                            type: string
                          maxItems: 64
                          minItems: 1
                          nullable: true
                          type: array
                          x-kubernetes-validations:
                          - message: >-
                              spec.api.clients[].topicPrefixes must not match the reserved topics creto.*;
                              name those in topics
                            rule: self.all(prefix, !prefix.startsWith('creto.') && !'creto.'.startsWith(prefix))
                        topics:
                          description: |-
                            Topics that the roles apply to. ["*"] is all topics but the reserved ones, which is also the
                            default.
                          items:
                            maxLength: 64
                            minLength: 1
                            pattern: ^([-A-Za-z0-9._:/]+|[*])$
                            type: string
                          maxItems: 64
                          nullable: true
                          type: array
                      required:
                      - name
                      - roles
                      type: object
                      x-kubernetes-validations:
                      - fieldPath: .topics
                        message: >-
                          spec.api.clients[].topicPrefixes needs topics, which may then be []; without
                          topicPrefixes, list a topic, or set topics to ["*"] to grant all
                        rule: "has(self.topicPrefixes) ? has(self.topics) : (!has(self.topics) || self.topics.size() > 0)"
                      - fieldPath: .topics
                        message: spec.api.clients[].topics must have * alone, which grants all topics
                        rule: "!has(self.topics) || self.topics.size() == 1 || !('*' in self.topics)"
                    maxItems: 64
                    nullable: true
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  cors:
                    description: Cross-origin requests from browsers. The default is to allow none.
                    nullable: true
                    properties:
                      allowedOrigins:
                        description: >-
                          Origins that may call the API, such as "https://app.example.com", or "*" alone
                          for all.
                        items:
                          maxLength: 270
                          minLength: 1
                          type: string
                        maxItems: 32
                        type: array
                        x-kubernetes-validations:
                        - message: >-
                            spec.api.cors.allowedOrigins must be lower-case origins without a path or
                            trailing slash, such as https://app.example.com, or * alone
                          rule: >-
                            self.all(origin, (origin == '*' && self.size() == 1) ||
                            origin.matches('^https?://([-a-z0-9.]+|\\[[0-9a-f:]+\\])(:[0-9]{1,5})?$'))
                    type: object
                  disabled:
                    description: Run no gateway. Clients then reach the nodes directly, without tokens or TLS.
                    nullable: true
                    type: boolean
                  env:
                    description: >-
                      Additional environment variables, such as HTTPS_PROXY and NO_PROXY for fetching
                      OIDC keys.
                    items:
                      description: An environment variable of the gateway.
                      properties:
                        name:
                          description: Name of the variable.
                          maxLength: 128
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: >-
                              spec.api.env must not set a variable that the operator sets; use the matching
                              field of spec.api
                            rule: "!self.matches('^(POD_NAME|CRETO_(GENESIS|NODE_ADDRESS|KEY|LISTEN|METRICS_LISTEN|TLS_CERTIFICATE|TLS_KEY|TOKENS|REQUESTS_PER_SECOND|ACCESS_LOG|INTAKE_.*|CORS_ORIGINS|ANONYMOUS|PLAIN_HTTP|UNSAVED_KEY))$')"
                        value:
                          description: Literal value.
                          maxLength: 4096
                          nullable: true
                          type: string
                        valueFrom:
                          description: Source of the value, such as a Secret with a proxy URL that holds a password.
                          nullable: true
                          properties:
                            configMapKeyRef:
                              description: A key of a ConfigMap.
                              nullable: true
                              properties:
                                key:
                                  description: The key.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                name:
                                  description: Name of the object.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - key
                              - name
                              type: object
                            secretKeyRef:
                              description: A key of a Secret.
                              nullable: true
                              properties:
                                key:
                                  description: The key.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                name:
                                  description: Name of the object.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - key
                              - name
                              type: object
                          type: object
                          x-kubernetes-validations:
                          - message: spec.api.env[].valueFrom needs either secretKeyRef or configMapKeyRef
                            rule: has(self.secretKeyRef) != has(self.configMapKeyRef)
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: spec.api.env[] takes either value or valueFrom; remove one of them
                        rule: "!has(self.value) || !has(self.valueFrom)"
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  image:
                    description: Image of the gateway. The default is the operator's.
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  intake:
                    description: Rules of the topics that log shippers write to.
                    nullable: true
                    properties:
                      profiles:
                        description: |-
                          Source profiles in YAML, which say where events have their fields. They are tried before the
                          shipped ones, and also apply to stored entries. Check them with `cretoai fields`: a gateway
                          does not start with an invalid one.
                        maxLength: 32768
                        nullable: true
                        type: string
                      saltSecretRef:
                        description: |-
                          Secret key with the salt of digestOnly topics: text of at least 16 bytes. Pods read it when
                          they start.
                        nullable: true
                        properties:
                          key:
                            description: The key.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the object.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - key
                        - name
                        type: object
                      senders:
                        description: >-
                          Senders that write regularly. The alert SenderSilent fires when one pauses for
                          longer.
                        items:
                          description: A sender that writes regularly.
                          properties:
                            expectedInterval:
                              description: Its longest normal pause, such as 90s, 15m, 2h or 7d.
                              maxLength: 6
                              pattern: ^[1-9][0-9]*[smhd]$
                              type: string
                            name:
                              description: Name of the sender, as its entries have it.
                              maxLength: 512
                              minLength: 1
                              pattern: ^[^$\n]+$
                              type: string
                          required:
                          - expectedInterval
                          - name
                          type: object
                        maxItems: 128
                        type: array
                        x-kubernetes-list-map-keys:
                        - name
                        x-kubernetes-list-type: map
                      topics:
                        description: Topics that are reserved for the intake. Raw writes to them are refused.
                        items:
                          description: A topic that is reserved for the intake.
                          properties:
                            action:
                              description: >-
                                Where an event has its action, in the form of subject. It also applies to
                                stored entries.
                              maxLength: 256
                              nullable: true
                              pattern: ^/[^$\n]*$
                              type: string
                            actor:
                              description: >-
                                Where an event has its actor, in the form of subject. It also applies to stored
                                entries.
                              maxLength: 256
                              nullable: true
                              pattern: ^/[^$\n]*$
                              type: string
                            digestOnly:
                              description: Store only salted digests of each event and its subject, for personal data.
                              nullable: true
                              type: boolean
                            events:
                              description: Where a JSON document has its array of events, such as /Records for CloudTrail.
                              maxLength: 256
                              nullable: true
                              pattern: ^/[^$\n]*$
                              type: string
                            lingerMs:
                              description: |-
                                Milliseconds that a small request may wait for others, so that they share a decision. That
                                saves traffic, CPU and disk space. At most 2000; the default is 0, which turns it off.
                                A sender that waits for each response on a new connection, as behind a proxy, gets one
                                request through in each period if its events have no time, or get it as they are sent.
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              nullable: true
                              type: integer
                              x-kubernetes-validations:
                              - message: >-
                                  lingerMs must be from 0 to 2000 milliseconds; 1000 suits log shippers, and 0
                                  turns it off
                                rule: self >= 0 && self <= 2000
                            name:
                              description: Name of the topic.
                              maxLength: 64
                              minLength: 1
                              pattern: ^[-A-Za-z0-9._:/]+$
                              type: string
                            outcome:
                              description: >-
                                Where an event has its outcome, in the form of subject. It also applies to
                                stored entries.
                              maxLength: 256
                              nullable: true
                              pattern: ^/[^$\n]*$
                              type: string
                            subject:
                              description: |-
                                Where an event has its subject: a JSON Pointer such as /order/id, or for OTLP a slash and
                                an attribute's key. The default is /subject, and the object of a Kubernetes audit event.
                              maxLength: 256
                              nullable: true
                              pattern: ^/[^$\n]*$
                              type: string
                            time:
                              description: >-
                                Where an event has its time, in the form of subject. It also applies to stored
                                entries.
                              maxLength: 256
                              nullable: true
                              pattern: ^/[^$\n]*$
                              type: string
                          required:
                          - name
                          type: object
                        maxItems: 128
                        type: array
                        x-kubernetes-list-map-keys:
                        - name
                        x-kubernetes-list-type: map
                    type: object
                    x-kubernetes-validations:
                    - message: spec.api.intake.saltSecretRef must name a Secret key when a topic has digestOnly
                      rule: >-
                        has(self.saltSecretRef) || !has(self.topics) || self.topics.all(topic,
                        !has(topic.digestOnly) || !topic.digestOnly)
                  queries:
                    description: |-
                      Named queries in TOML, whose matches become Prometheus metrics. A gateway reports an
                      invalid one as down.
                    maxLength: 32768
                    nullable: true
                    type: string
                  replicas:
                    default: 2
                    description: Number of pods. With two, one may be unavailable at any time.
                    format: int32
                    maximum: 32.0
                    minimum: 1.0
                    type: integer
                  requestsPerSecond:
                    description: |-
                      Rate limit for each client at each pod, in events per second: a batch counts as its events,
                      and any other request as one. Shippers that share a token share the limit. The default is no
                      limit.
                    format: int32
                    maximum: 1000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  resources:
                    default:
                      requests:
                        cpu: 100m
                        memory: 384Mi
                    description: CPU and memory of each pod.
                    properties:
                      limits:
                        additionalProperties:
                          description: A quantity, such as 500m or 1Gi.
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        description: Amounts that a pod may use at most.
                        maxProperties: 16
                        type: object
                        x-kubernetes-validations:
                        - message: >-
                            spec.api.resources.limits.memory is less than 1M ('m' means milli); add a unit,
                            such as 512Mi
                          optionalOldSelf: true
                          rule: "(!('memory' in self) || (type(self['memory']) == int ? self['memory'] == 0 || self['memory'] >= 1000000 : !isQuantity(self['memory']) || !quantity(self['memory']).isGreaterThan(quantity('0')) || !quantity(self['memory']).isLessThan(quantity('1M')))) || (oldSelf.hasValue() && oldSelf.value() == self)"
                      requests:
                        additionalProperties:
                          description: A quantity, such as 500m or 1Gi.
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        default:
                          cpu: 50m
                          memory: 64Mi
                        description: |-
                          Amounts that the scheduler reserves. This default applies only if you set `resources`
                          without it, and is small so that it fits your limits.
                        maxProperties: 16
                        type: object
                        x-kubernetes-validations:
                        - message: >-
                            spec.api.resources.requests.memory is less than 1M ('m' means milli); add a
                            unit, such as 512Mi
                          optionalOldSelf: true
                          rule: "(!('memory' in self) || (type(self['memory']) == int ? self['memory'] == 0 || self['memory'] >= 1000000 : !isQuantity(self['memory']) || !quantity(self['memory']).isGreaterThan(quantity('0')) || !quantity(self['memory']).isLessThan(quantity('1M')))) || (oldSelf.hasValue() && oldSelf.value() == self)"
                    type: object
                  service:
                    default:
                      externalTrafficPolicy: Cluster
                      type: ClusterIP
                    description: The Service `NAME-api`, which selects the gateway instead of the nodes.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Service, such as those that a load balancer reads.
                        maxProperties: 32
                        type: object
                        x-kubernetes-validations:
                        - message: >-
                            spec.api.service.annotations must not use the prefix cretoai.io/, which the
                            operator sets; use a prefix of your own
                          rule: self.all(key, !key.startsWith('cretoai.io/'))
                      externalTrafficPolicy:
                        default: Cluster
                        description: The Service's externalTrafficPolicy. Local preserves the client's IP address.
                        enum:
                        - Cluster
                        - Local
                        type: string
                      loadBalancerClass:
                        description: |-
                          Controller that provisions the load balancer, such as "service.k8s.aws/nlb". It applies to
                          the type LoadBalancer only. The default is the cloud provider's.
                        maxLength: 317
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        description: |-
                          CIDR ranges of the clients that the load balancer admits, such as "203.0.113.0/24". It
                          applies to the type LoadBalancer only. The default admits every address.
                        items:
                          maxLength: 49
                          minLength: 4
                          type: string
                        maxItems: 256
                        type: array
                      port:
                        description: |-
                          Port of the Service. The default is 8080; the pods always listen on 8080. It is the
                          Service's only port, so a change cuts off the clients that have the old URL, also those
                          inside Kubernetes.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      route:
                        description: A Gateway API HTTPRoute to the Service. The default is none.
                        nullable: true
                        properties:
                          hostnames:
                            description: |-
                              Host names to match, such as "creto.example.com" or "*.example.com". The default is every
                              name that a Gateway accepts.
                            items:
                              maxLength: 253
                              minLength: 1
                              type: string
                            maxItems: 16
                            type: array
                            x-kubernetes-validations:
                            - message: >-
                                spec.api.service.route.hostnames must be DNS names in lower case, such as
                                creto.example.com or *.example.com
                              rule: >-
                                self.all(name,
                                name.matches('^([*][.])?[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?([.][a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)*$'))
                          parentRefs:
                            description: Gateways that the route attaches to.
                            items:
                              description: A Gateway of the platform.
                              properties:
                                name:
                                  description: Name of the Gateway.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                namespace:
                                  description: Namespace of the Gateway. The default is that of the CretoCluster.
                                  maxLength: 63
                                  minLength: 1
                                  nullable: true
                                  type: string
                                sectionName:
                                  description: Listener of the Gateway. The default is every listener that accepts the route.
                                  maxLength: 253
                                  minLength: 1
                                  nullable: true
                                  type: string
                              required:
                              - name
                              type: object
                            maxItems: 32
                            minItems: 1
                            type: array
                          requestTimeout:
                            description: |-
                              The route's `timeouts.request`, such as "0s" to keep event streams open. By default it is
                              omitted, because some implementations, such as GKE's, reject routes that set it.
                            maxLength: 28
                            nullable: true
                            type: string
                            x-kubernetes-validations:
                            - message: spec.api.service.route.requestTimeout must be a duration, such as 0s or 5m
                              rule: self.matches('^([0-9]{1,5}(h|m|s|ms)){1,4}$')
                        required:
                        - parentRefs
                        type: object
                      type:
                        default: ClusterIP
                        description: How the Service is reached.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .loadBalancerClass
                      message: >-
                        spec.api.service.loadBalancerClass is immutable while the type is LoadBalancer;
                        set the type to ClusterIP, wait until the load balancer is deleted, then set both
                      rule: "self.type != 'LoadBalancer' || oldSelf.type != 'LoadBalancer' || (has(self.loadBalancerClass) ? self.loadBalancerClass : '') == (has(oldSelf.loadBalancerClass) ? oldSelf.loadBalancerClass : '')"
                  tls:
                    description: |-
                      TLS certificate of port 8080. It is reloaded without a restart. The default is a generated
                      one.
                    nullable: true
                    properties:
                      generate:
                        description: |-
                          Issue and renew the certificate from the cluster's own CA, in the Secret `NAME-api-ca`. The
                          default is true, unless `secretName` is named. With false and no Secret, the gateway serves
                          plain HTTP.
                        nullable: true
                        type: boolean
                      hosts:
                        description: >-
                          DNS names or IP addresses for a generated certificate, besides the Service and
                          localhost.
                        items:
                          maxLength: 253
                          minLength: 1
                          pattern: ^[-a-z0-9.:*]+$
                          type: string
                        maxItems: 32
                        type: array
                      secretName:
                        description: Name of a Secret of type `kubernetes.io/tls` in the same namespace.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: "spec.api.tls takes either secretName or generate: true; remove one of them"
                      rule: "!has(self.secretName) || !has(self.generate) || !self.generate"
                  tokens:
                    description: >-
                      Bearer tokens and OIDC issuers in a file of yours. With it, there are no
                      default clients.
                    nullable: true
                    properties:
                      key:
                        default: tokens.toml
                        description: Key of the Secret that holds the tokens' hashes, roles and topics.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: Name of a Secret in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                type: object
                x-kubernetes-validations:
                - fieldPath: .anonymous
                  message: "spec.api.anonymous cannot be true while spec.api.service.type is NodePort or LoadBalancer, or there is a spec.api.service.route: everybody who reaches it could submit; give those callers tokens, in spec.api.clients or spec.api.tokens"
                  rule: "!has(self.anonymous) || !self.anonymous || !has(self.service) || (!has(self.service.route) && (!has(self.service.type) || self.service.type == 'ClusterIP'))"
                - fieldPath: .disabled
                  message: >-
                    spec.api.disabled cannot be combined with clients, tokens, intake or TLS, which
                    only a gateway enforces; remove disabled, or those fields
                  rule: "!has(self.disabled) || !self.disabled || (!has(self.clients) && !has(self.tokens) && !has(self.intake) && (!has(self.anonymous) || self.anonymous) && (!has(self.tls) || (!has(self.tls.secretName) && has(self.tls.generate) && !self.tls.generate)))"
              backup:
                description: Backups of the chain. If omitted, there are none.
                nullable: true
                properties:
                  abandonedChains:
                    description: |-
                      IDs of other chains of this cluster that are neither to be restored, nor to supersede it.
                      Their backups are kept. Any other chain still counts, so the list may stay in the manifest.
                    items:
                      maxLength: 64
                      minLength: 64
                      pattern: ^[0-9a-f]{64}$
                      type: string
                    maxItems: 64
                    type: array
                  abandonedDestinations:
                    description: |-
                      Earlier destinations, such as "s3://chains/prod", whose history is not to be copied into the
                      present one.
                    items:
                      maxLength: 1024
                      minLength: 1
                      type: string
                    maxItems: 32
                    type: array
                  continuous:
                    description: >-
                      Archives certified records to the destination between backups. It is on by
                      default.
                    nullable: true
                    properties:
                      anchoring:
                        description: |-
                          Has witnesses cosign an anchor every minute, so that an auditor can detect a rewritten
                          history.
                        nullable: true
                        properties:
                          keySecret:
                            description: |-
                              Secret in this namespace whose key CRETO_ANCHOR_KEY holds the log's private key, 64
                              hexadecimal digits.
                            maxLength: 253
                            minLength: 1
                            type: string
                          origin:
                            description: |-
                              Name of the log that this cluster's chain starts, such as ledger.example.com/west-1. Give
                              each standby a new one, so that the witnesses can learn status.standby.anchorKey before a
                              failover. Only a log of this name is taken over, and an existing log keeps its name. The
                              default follows from the chain ID.
                            maxLength: 200
                            nullable: true
                            type: string
                            x-kubernetes-validations:
                            - message: origin has only letters, digits and ./_-, such as ledger.example.com/west-1
                              rule: self.matches('^[A-Za-z0-9./_-]+$')
                          originNumber:
                            description: |-
                              Raise it to start a new log after the old one or its key was lost. Witnesses and auditors
                              must then add the new log's key. It cannot go back. The default is 1.
                            format: int32
                            maximum: 1000.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          takeOverFrom:
                            description: |-
                              After a restore, the ID of the chain whose log this cluster continues. That chain can never
                              append to this bucket again. By default a restored cluster starts its own log.
                            maxLength: 64
                            nullable: true
                            type: string
                            x-kubernetes-validations:
                            - message: takeOverFrom is the old cluster's status.chainId, 64 hexadecimal digits
                              rule: self.matches('^[0-9a-f]{64}$')
                          witnesses:
                            description: Servers that speak the C2SP witness protocol.
                            items:
                              description: A witness.
                              properties:
                                key:
                                  description: Its Ed25519 or ML-DSA-44 verifier key, NAME+ID+BASE64.
                                  maxLength: 2100
                                  type: string
                                  x-kubernetes-validations:
                                  - message: a witness's key is NAME+ID+BASE64 on one line, as its operator publishes it
                                    rule: self.matches('^[^+ ]+[+][0-9a-f]{8}[+][A-Za-z0-9+/=]+$')
                                url:
                                  description: Its URL, without /add-checkpoint.
                                  maxLength: 300
                                  type: string
                                  x-kubernetes-validations:
                                  - message: a witness's url starts with https:// or http://, and has no spaces
                                    rule: self.matches('^https?://[!-~]+$')
                              required:
                              - key
                              - url
                              type: object
                            maxItems: 16
                            minItems: 1
                            type: array
                        required:
                        - keySecret
                        - witnesses
                        type: object
                      disabled:
                        description: Run no archiver. A disaster then costs all events since the last backup.
                        nullable: true
                        type: boolean
                      fence:
                        description: |-
                          Has the gateway refuse writes with 503 once the destination has a restored chain of this
                          namespace and name that continues this one, under the same backup key. The fence is
                          advisory: a region that cannot see that chain goes on writing. The default is true.
                        nullable: true
                        type: boolean
                      history:
                        description: |-
                          Has the gateway serve pruned records from the bucket. It is on by default if
                          `spec.storage.records` has a limit.
                        nullable: true
                        properties:
                          credentialsSecret:
                            description: Secret with read-only credentials, used instead of the destination's identity.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          replicas:
                            default: 1
                            description: Number of reader pods.
                            format: int32
                            maximum: 100.0
                            minimum: 1.0
                            type: integer
                          serviceAccountName:
                            description: >-
                              ServiceAccount with read-only access, used instead of the destination's
                              identity.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        type: object
                      maxLagSeconds:
                        default: 60
                        description: Seconds within which a certified record reaches the bucket.
                        format: int32
                        maximum: 3600.0
                        minimum: 10.0
                        type: integer
                    type: object
                  destination:
                    description: Location of the backups.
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
                    - message: s3.bucket is the name alone, without s3:// or spaces; a path goes into s3.prefix
                      optionalOldSelf: true
                      rule: "!has(self.s3) || !self.s3.bucket.matches('[/ ]') || (oldSelf.hasValue() && oldSelf.value() == self)"
                    - message: >-
                        s3.endpoint is the server's URL; remove the bucket from it, and put a path into
                        s3.prefix
                      optionalOldSelf: true
                      rule: "!has(self.s3) || !has(self.s3.endpoint) || !self.s3.endpoint.matches('//[^/]+/[^/]') || !(self.s3.endpoint + '/').contains('/' + self.s3.bucket + '/') || (oldSelf.hasValue() && oldSelf.value() == self)"
                  env:
                    description: >-
                      Additional environment variables, such as HTTPS_PROXY, for the pods that access
                      the bucket.
                    items:
                      description: An environment variable of a backup pod.
                      properties:
                        name:
                          description: Name of the variable.
                          maxLength: 128
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: the operator sets this variable; use the fields of spec.backup instead
                            rule: "!self.startsWith('CRETO_BACKUP') && self != 'CRETO_CHAIN_ID'"
                        value:
                          description: Value of the variable.
                          maxLength: 4096
                          nullable: true
                          type: string
                        valueFrom:
                          description: Source of the value.
                          nullable: true
                          properties:
                            secretKeyRef:
                              description: A key of a Secret in this namespace.
                              properties:
                                key:
                                  description: Key in the Secret.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                name:
                                  description: Name of the Secret.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - key
                              - name
                              type: object
                          required:
                          - secretKeyRef
                          type: object
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: set either value or valueFrom
                        rule: "!has(self.value) || !has(self.valueFrom)"
                    maxItems: 32
                    type: array
                  generateKey:
                    description: |-
                      Generate the encryption key if its Secret is missing. The default is true, unless
                      `destination.encryptionSecret` is named. The key is not used, and a new ledger refuses
                      writes, until `kubectl creto recovery-file` has saved it. With false and no Secret, backups
                      are not encrypted.
                    nullable: true
                    type: boolean
                  records:
                    description: Expiry of the oldest records in the bucket. Without it, all records are kept.
                    nullable: true
                    properties:
                      confirmExpiryBefore:
                        description: |-
                          Confirms that a new or shorter age gives up the stored records before this date in UTC, such
                          as "2027-01-31": today minus the age, to within a week. Until then the earlier age stays.
                        format: date
                        nullable: true
                        type: string
                      expireAncestors:
                        description: >-
                          After a restore, also deletes the expired records of the chains that this one
                          continues.
                        nullable: true
                        type: boolean
                      maxAgeDays:
                        description: |-
                          Records older than this are deleted from the bucket for good, unless a backup is held. Needs
                          continuous archiving.
                        format: int32
                        maximum: 36500.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                    type: object
                  rereadLimitMb:
                    description: |-
                      The most MiB of older objects that one verification re-reads. If that is too little for a
                      `rereadWithinDays` that you have set, BackupHealthy is False. The default is 65536.
                    format: int32
                    maximum: 1073741824.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  rereadWithinDays:
                    description: |-
                      Each verification replays the new records and re-reads a share of the older objects, so that
                      all are read within this many days. 0 replays the whole backup every time. The default is 7,
                      or as many as `rereadLimitMb` needs.
                    format: int32
                    maximum: 365.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  resources:
                    description: |-
                      CPU and memory of each pod that schedules, archives, uploads, verifies or restores. The
                      default is small requests with the limits of a node.
                    nullable: true
                    properties:
                      limits:
                        additionalProperties:
                          description: A quantity, such as 500m or 1Gi.
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        description: Amounts that the pod may use at most. Allow at least 256Mi of memory.
                        maxProperties: 16
                        type: object
                        x-kubernetes-validations:
                        - message: >-
                            spec.backup.resources.limits.memory is less than 1M ('m' means milli); add a
                            unit, such as 512Mi
                          optionalOldSelf: true
                          rule: "(!('memory' in self) || (type(self['memory']) == int ? self['memory'] == 0 || self['memory'] >= 1000000 : !isQuantity(self['memory']) || !quantity(self['memory']).isGreaterThan(quantity('0')) || !quantity(self['memory']).isLessThan(quantity('1M')))) || (oldSelf.hasValue() && oldSelf.value() == self)"
                      requests:
                        additionalProperties:
                          description: A quantity, such as 500m or 1Gi.
                          pattern: >-
                            ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        description: Amounts that the scheduler reserves.
                        maxProperties: 16
                        type: object
                        x-kubernetes-validations:
                        - message: >-
                            spec.backup.resources.requests.memory is less than 1M ('m' means milli); add a
                            unit, such as 512Mi
                          optionalOldSelf: true
                          rule: "(!('memory' in self) || (type(self['memory']) == int ? self['memory'] == 0 || self['memory'] >= 1000000 : !isQuantity(self['memory']) || !quantity(self['memory']).isGreaterThan(quantity('0')) || !quantity(self['memory']).isLessThan(quantity('1M')))) || (oldSelf.hasValue() && oldSelf.value() == self)"
                    type: object
                  retention:
                    default:
                      count: 7
                    description: Backups that are kept.
                    properties:
                      count:
                        default: 7
                        description: Number of verified backups.
                        format: int32
                        maximum: 1000.0
                        minimum: 1.0
                        type: integer
                      maxAge:
                        description: Age up to which they are kept, in hours or days, such as "30d".
                        maxLength: 6
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: an age is a whole number of hours or days, such as 72h or 30d
                          rule: self.matches('^[1-9][0-9]*[hd]$')
                    type: object
                  schedule:
                    description: >-
                      When backups are made, in the form of cron. The default is "0 2 * * *", which
                      is daily.
                    maxLength: 100
                    minLength: 1
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: >-
                        spec.backup.schedule must be five cron fields (minute, hour, day, month,
                        weekday) such as '0 2 * * *', a macro such as @daily, or an interval such as '@every
                        6h'; seconds, years and CRON_TZ= are not supported
                      optionalOldSelf: true
                      rule: >-
                        (self.matches('^[[:space:]]*((?i:([*?]|0*[0-5]?[0-9](-0*[0-5]?[0-9])?)(/0*[1-9][0-9]*)?(,([*?]|0*[0-5]?[0-9](-0*[0-5]?[0-9])?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|0*(1?[0-9]|2[0-3])(-0*(1?[0-9]|2[0-3]))?)(/0*[1-9][0-9]*)?(,([*?]|0*(1?[0-9]|2[0-3])(-0*(1?[0-9]|2[0-3]))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|0*([1-9]|[12][0-9]|3[01])(-0*([1-9]|[12][0-9]|3[01]))?)(/0*[1-9][0-9]*)?(,([*?]|0*([1-9]|[12][0-9]|3[01])(-0*([1-9]|[12][0-9]|3[01]))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(-(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec))?)(/0*[1-9][0-9]*)?(,([*?]|(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(-(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|(0*[0-7]|sun|mon|tue|wed|thu|fri|sat)(-(0*[0-7]|sun|mon|tue|wed|thu|fri|sat))?)(/0*[1-9][0-9]*)?(,([*?]|(0*[0-7]|sun|mon|tue|wed|thu|fri|sat)(-(0*[0-7]|sun|mon|tue|wed|thu|fri|sat))?)(/0*[1-9][0-9]*)?)*)|@(yearly|annually|monthly|weekly|daily|midnight|hourly)|@every +([1-9][0-9]*d|([0-9]+([.][0-9]+)?(h|m|s|ms))+))[[:space:]]*$')) || (oldSelf.hasValue() && oldSelf.value() == self)
                  standby:
                    description: |-
                      Makes the cluster a standby for another region: it starts no chain, is healthy while it
                      waits for `kubectl creto restore`, and reports how recent the destination is. `{}` enables
                      it with the defaults. It has no effect once the cluster has a chain.
                    nullable: true
                    properties:
                      maxAgeSeconds:
                        default: 900
                        description: |-
                          Age of the replica's newest record from which the alert StandbyStale fires. Let it exceed
                          the longest time without events, or between two backups without continuous archiving. The
                          replica is read every five minutes.
                        format: int32
                        maximum: 31536000.0
                        minimum: 600.0
                        type: integer
                    type: object
                  suspend:
                    default: false
                    description: |-
                      Whether the schedule is suspended. Backups are then made only when somebody creates a
                      CretoBackup.
                    type: boolean
                  timeZone:
                    description: Time zone of the schedule, such as "Europe/Berlin". The default is UTC.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  waitForRestore:
                    description: |-
                      Start no empty chain while the destination has a ledger of this namespace and name, or
                      cannot be read; wait for `kubectl creto restore` instead. The default is true. With false,
                      such a chain starts, and is Degraded.
                    nullable: true
                    type: boolean
                required:
                - destination
                type: object
                x-kubernetes-validations:
                - message: >-
                    spec.backup.records.maxAgeDays needs the archiver; remove
                    spec.backup.continuous.disabled
                  rule: "!has(self.records) || !has(self.records.maxAgeDays) || !has(self.continuous) || !has(self.continuous.disabled) || !self.continuous.disabled"
              bootstrap:
                description: |-
                  How the chain is bootstrapped. The default is an empty chain. Once the chain exists, this
                  field cannot be changed and should be removed.
                nullable: true
                properties:
                  recovery:
                    description: Backup of an old chain that the new one continues.
                    properties:
                      backup:
                        description: Name of a verified CretoBackup of this namespace.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      chainHash:
                        description: |-
                          Chain hash at which the backup `id` must end, from a source that you trust. It selects the
                          real chain if the bucket also holds a fork.
                        maxLength: 64
                        minLength: 64
                        nullable: true
                        type: string
                      chainId:
                        description: >-
                          Id of the chain of that backup, 64 hexadecimal digits, from a place that you
                          trust.
                        maxLength: 64
                        minLength: 64
                        nullable: true
                        type: string
                      destination:
                        description: |-
                          Location of the backup. The default is that of the CretoBackup, or else
                          `spec.backup.destination`.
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
                        - message: s3.bucket is the name alone, without s3:// or spaces; a path goes into s3.prefix
                          optionalOldSelf: true
                          rule: "!has(self.s3) || !self.s3.bucket.matches('[/ ]') || (oldSelf.hasValue() && oldSelf.value() == self)"
                        - message: >-
                            s3.endpoint is the server's URL; remove the bucket from it, and put a path into
                            s3.prefix
                          optionalOldSelf: true
                          rule: "!has(self.s3) || !has(self.s3.endpoint) || !self.s3.endpoint.matches('//[^/]+/[^/]') || !(self.s3.endpoint + '/').contains('/' + self.s3.bucket + '/') || (oldSelf.hasValue() && oldSelf.value() == self)"
                      end:
                        description: |-
                          For a switchover: `status.chainEnd` of the hibernated cluster. The restore is retried until
                          the bucket ends exactly there, and lacks no record.
                        maxLength: 84
                        nullable: true
                        pattern: ^[0-9a-f]{64}:[0-9]{1,19}$
                        type: string
                      id:
                        description: |-
                          ID of a backup in the bucket, or "latest" for the verified one with the most records,
                          followed by the continuously archived records.
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        type: string
                      newestMb:
                        description: |-
                          Restores only about this many MiB of the newest records. The bucket then has the only copy
                          of the others, so this needs a history reader.
                        format: int32
                        maximum: 1073741824.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      requestedAt:
                        description: |-
                          Time at which this restore was requested. The restore is refused if the bucket holds a
                          later backup of this cluster under another chain id, because the manifest is then stale.
                          The default is the time of the restored backup for `latest`; others only warn.
                        format: date-time
                        nullable: true
                        type: string
                      sequence:
                        description: |-
                          Sequence up to which the chain is restored: up to the last checkpoint that is not after it,
                          as `status.restored` says. The default is all of the backup.
                        format: int64
                        minimum: 1.0
                        nullable: true
                        type: integer
                      startAfterHidden:
                        description: |-
                          If the restore leaves out an erasure order, gives the nodes only the records after the
                          hidden entries. Otherwise such a restore is refused.
                        nullable: true
                        type: boolean
                      time:
                        description: |-
                          Time up to which the chain is restored, by the clock of the chain: up to the last checkpoint
                          that is not after it, as `status.restored` says. The default is all of the backup.
                        format: date-time
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.bootstrap.recovery needs either backup, the name of a CretoBackup, or id
                        and chainId
                      rule: has(self.backup) != has(self.id)
                    - message: "spec.bootstrap.recovery.id needs chainId: this id identifies the chain, because the bucket is not trusted"
                      rule: has(self.id) == has(self.chainId)
                    - message: spec.bootstrap.recovery takes either sequence or time; remove one of them
                      rule: "!has(self.sequence) || !has(self.time)"
                    - message: >-
                        spec.bootstrap.recovery.end needs id and chainId; remove sequence, time and
                        chainHash
                      rule: "!has(self.end) || (has(self.id) && !has(self.sequence) && !has(self.time) && !has(self.chainHash))"
                required:
                - recovery
                type: object
              consensus:
                default:
                  finalityTimeoutMs: 500
                  maxPendingVertices: 10000
                description: Settings of consensus, as in `node.toml`.
                properties:
                  finalityTimeoutMs:
                    default: 500
                    description: >-
                      Expected time to finality, in milliseconds. A client's call waits ten times as
                      long.
                    format: int32
                    maximum: 60000.0
                    minimum: 50.0
                    type: integer
                  maxDecisionsPerSecond:
                    description: |-
                      The decision budget: most decisions per second. The default is 200. A lower value saves
                      traffic and disk space, and adds latency for every client; lingerMs in
                      spec.api.intake.topics does so for one topic.
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxPendingVertices:
                    default: 10000
                    description: Vertices that may wait for a decision before a node responds with 429.
                    format: int32
                    maximum: 1000000.0
                    minimum: 100.0
                    type: integer
                type: object
              hibernate:
                description: |-
                  Whether to stop all pods and suspend scheduled backups, keeping volumes and keys. Set it to
                  false to resume the same chain. A new cluster is bootstrapped first.
                type: boolean
              image:
                description: |-
                  Image of the nodes. If omitted, the cluster uses the default image that the operator had
                  when the chain was bootstrapped, and an upgrade of the operator does not change it.
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                default: IfNotPresent
                description: When the kubelet pulls the image.
                enum:
                - Always
                - Never
                - IfNotPresent
                type: string
              inheritedMetadata:
                description: |-
                  Labels and annotations of every object that the operator creates, including existing volume
                  claims. A change restarts no validator.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.inheritedMetadata.annotations must not have cretoai.io/*; use a prefix of
                        your own
                      rule: self.all(key, !key.startsWith('cretoai.io/'))
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.inheritedMetadata.labels must not have cretoai.io/* or
                        app.kubernetes.io/name, instance, component or managed-by, which the operator sets; use a prefix of
                        your own
                      rule: >-
                        self.all(key, !key.startsWith('cretoai.io/') && !(key in
                        ['app.kubernetes.io/name', 'app.kubernetes.io/instance', 'app.kubernetes.io/component',
                        'app.kubernetes.io/managed-by']))
                type: object
              keys:
                default:
                  rotation: {}
                description: Keys of the validators and of the admin.
                properties:
                  admin:
                    description: |-
                      Admin key, which signs the genesis and every change of the validators. The default is a key
                      that the operator creates and keeps in the Secret `NAME-admin-key`. A running chain changes
                      its admin key only if `replaces` or `replacesSigner` names the holder of the present one.
                    nullable: true
                    properties:
                      replaces:
                        description: |-
                          Name of a Secret of this namespace whose key "seed" holds the present admin key of a running
                          chain. The present key signs the change to the new one. Without this field, a running chain
                          keeps its admin key.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      replacesSigner:
                        description: Endpoint that signs with the present admin key, instead of `replaces`.
                        nullable: true
                        properties:
                          caConfigMap:
                            description: |-
                              Name of a ConfigMap of this namespace whose key "ca.crt" holds the CA certificate of the
                              endpoint. The default is the CAs that the operator's image trusts.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          publicKey:
                            description: "Public key that verifies the signatures: the 2592 bytes of an ML-DSA-87 key, in base64."
                            maxLength: 4096
                            type: string
                            x-kubernetes-validations:
                            - message: >-
                                spec.keys.admin.signer.publicKey has the 3456 characters of an ML-DSA-87 public
                                key in base64; of a key in DER form, encode the last 2592 bytes
                              rule: self.size() == 3456 && self.matches('^[A-Za-z0-9+/]+$')
                          tokenSecret:
                            description: |-
                              Name of a Secret of this namespace whose key CRETO_SIGNER_TOKEN is sent as the bearer token.
                              The default is no token.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          url:
                            description: |-
                              URL that receives the bytes to sign by POST and responds with the signature, such as
                              "https://signer.kms.svc/keys/prod".
                            maxLength: 300
                            type: string
                            x-kubernetes-validations:
                            - message: >-
                                spec.keys.admin.signer.url is https://, a name or address, and a path, such as
                                https://signer.kms.svc/keys/prod; a token belongs in the Secret tokenSecret
                              rule: self.matches('^https://[-A-Za-z0-9.:]+(/[-A-Za-z0-9._~/]*)?$')
                        required:
                        - publicKey
                        - url
                        type: object
                      secretName:
                        description: |-
                          Name of a Secret of this namespace whose key "seed" holds the 32 bytes from which the key
                          follows.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      signer:
                        description: Endpoint that signs with the key, such as a proxy for a KMS or an HSM.
                        nullable: true
                        properties:
                          caConfigMap:
                            description: |-
                              Name of a ConfigMap of this namespace whose key "ca.crt" holds the CA certificate of the
                              endpoint. The default is the CAs that the operator's image trusts.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          publicKey:
                            description: "Public key that verifies the signatures: the 2592 bytes of an ML-DSA-87 key, in base64."
                            maxLength: 4096
                            type: string
                            x-kubernetes-validations:
                            - message: >-
                                spec.keys.admin.signer.publicKey has the 3456 characters of an ML-DSA-87 public
                                key in base64; of a key in DER form, encode the last 2592 bytes
                              rule: self.size() == 3456 && self.matches('^[A-Za-z0-9+/]+$')
                          tokenSecret:
                            description: |-
                              Name of a Secret of this namespace whose key CRETO_SIGNER_TOKEN is sent as the bearer token.
                              The default is no token.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          url:
                            description: |-
                              URL that receives the bytes to sign by POST and responds with the signature, such as
                              "https://signer.kms.svc/keys/prod".
                            maxLength: 300
                            type: string
                            x-kubernetes-validations:
                            - message: >-
                                spec.keys.admin.signer.url is https://, a name or address, and a path, such as
                                https://signer.kms.svc/keys/prod; a token belongs in the Secret tokenSecret
                              rule: self.matches('^https://[-A-Za-z0-9.:]+(/[-A-Za-z0-9._~/]*)?$')
                        required:
                        - publicKey
                        - url
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.keys.admin needs either secretName, the name of a Secret with the key's
                        seed, or signer
                      rule: has(self.secretName) != has(self.signer)
                    - message: spec.keys.admin takes either replaces or replacesSigner; remove one of them
                      rule: "!has(self.replaces) || !has(self.replacesSigner)"
                  rotation:
                    default: {}
                    description: When validators get new keys, one validator at a time.
                    properties:
                      pods:
                        description: Pods of the validators that `requestedAt` applies to. The default is all.
                        items:
                          maxLength: 63
                          minLength: 1
                          type: string
                        maxItems: 31
                        type: array
                      requestedAt:
                        description: |-
                          Every key that is older than this time is replaced. Set it to the present time to rotate all
                          keys once.
                        format: date-time
                        nullable: true
                        type: string
                      schedule:
                        description: |-
                          When all keys are rotated, in UTC: five cron fields such as "0 3 1 */3 *", a macro such as
                          "@monthly", or an interval such as "@every 90d".
                        maxLength: 128
                        minLength: 1
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: >-
                            spec.keys.rotation.schedule must be five cron fields (minute, hour, day, month,
                            weekday) such as '0 2 * * *', a macro such as @daily, or an interval such as
                            '@every 6h'; seconds, years and CRON_TZ= are not supported
                          optionalOldSelf: true
                          rule: >-
                            (self.matches('^[[:space:]]*((?i:([*?]|0*[0-5]?[0-9](-0*[0-5]?[0-9])?)(/0*[1-9][0-9]*)?(,([*?]|0*[0-5]?[0-9](-0*[0-5]?[0-9])?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|0*(1?[0-9]|2[0-3])(-0*(1?[0-9]|2[0-3]))?)(/0*[1-9][0-9]*)?(,([*?]|0*(1?[0-9]|2[0-3])(-0*(1?[0-9]|2[0-3]))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|0*([1-9]|[12][0-9]|3[01])(-0*([1-9]|[12][0-9]|3[01]))?)(/0*[1-9][0-9]*)?(,([*?]|0*([1-9]|[12][0-9]|3[01])(-0*([1-9]|[12][0-9]|3[01]))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(-(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec))?)(/0*[1-9][0-9]*)?(,([*?]|(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(-(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|(0*[0-7]|sun|mon|tue|wed|thu|fri|sat)(-(0*[0-7]|sun|mon|tue|wed|thu|fri|sat))?)(/0*[1-9][0-9]*)?(,([*?]|(0*[0-7]|sun|mon|tue|wed|thu|fri|sat)(-(0*[0-7]|sun|mon|tue|wed|thu|fri|sat))?)(/0*[1-9][0-9]*)?)*)|@(yearly|annually|monthly|weekly|daily|midnight|hourly)|@every +([1-9][0-9]*d|([0-9]+([.][0-9]+)?(h|m|s|ms))+))[[:space:]]*$') || self.matches('^ *([^ =]+ +){5}UTC *$') || self.matches('^ *([^ =]+ +){2}([^ ]*[LW][^ ]* +[^ ]+ +[^ ]+|[^ ]+ +[^ ]+ +[^ ]*[L#][^ ]*) *$')) || (oldSelf.hasValue() && oldSelf.value() == self)
                    type: object
                type: object
              maintenanceWindows:
                description: |-
                  Times at which the operator may restart healthy nodes for a rolling update or a scheduled
                  key rotation. Repairs, scaling and requested rotations do not wait. The default is any time.
                items:
                  description: A recurring period in which healthy nodes may be restarted.
                  properties:
                    durationMinutes:
                      description: How long the window stays open, in minutes.
                      format: int32
                      maximum: 10080.0
                      minimum: 5.0
                      type: integer
                    schedule:
                      description: |-
                        When the window opens, in UTC: five cron fields such as "0 2 * * sat", or a macro such as
                        "@weekly".
                      maxLength: 128
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                      - message: >-
                          spec.maintenanceWindows[].schedule must be five cron fields (minute, hour, day,
                          month, weekday) such as '0 2 * * sat', or a macro such as @weekly
                        rule: >-
                          self.matches('^[[:space:]]*((?i:([*?]|0*[0-5]?[0-9](-0*[0-5]?[0-9])?)(/0*[1-9][0-9]*)?(,([*?]|0*[0-5]?[0-9](-0*[0-5]?[0-9])?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|0*(1?[0-9]|2[0-3])(-0*(1?[0-9]|2[0-3]))?)(/0*[1-9][0-9]*)?(,([*?]|0*(1?[0-9]|2[0-3])(-0*(1?[0-9]|2[0-3]))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|0*([1-9]|[12][0-9]|3[01])(-0*([1-9]|[12][0-9]|3[01]))?)(/0*[1-9][0-9]*)?(,([*?]|0*([1-9]|[12][0-9]|3[01])(-0*([1-9]|[12][0-9]|3[01]))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(-(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec))?)(/0*[1-9][0-9]*)?(,([*?]|(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(-(0*([1-9]|1[0-2])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec))?)(/0*[1-9][0-9]*)?)*[[:space:]]+([*?]|(0*[0-7]|sun|mon|tue|wed|thu|fri|sat)(-(0*[0-7]|sun|mon|tue|wed|thu|fri|sat))?)(/0*[1-9][0-9]*)?(,([*?]|(0*[0-7]|sun|mon|tue|wed|thu|fri|sat)(-(0*[0-7]|sun|mon|tue|wed|thu|fri|sat))?)(/0*[1-9][0-9]*)?)*)|@(yearly|annually|monthly|weekly|daily|midnight|hourly)|@every +([1-9][0-9]*d|([0-9]+([.][0-9]+)?(h|m|s|ms))+))[[:space:]]*$') && !self.contains('@every')
                  required:
                  - durationMinutes
                  - schedule
                  type: object
                maxItems: 8
                type: array
              members:
                description: |-
                  Validators that this CretoCluster does not run: those of other owners, or those on machines
                  outside of Kubernetes. `replicas` does not count them. By default, there are none.
                nullable: true
                properties:
                  address:
                    description: |-
                      IPv4 address and UDP port at which the others reach the only pod of this CretoCluster, such
                      as "203.0.113.7:9001". Set it if they cannot reach the pod's address.
                    maxLength: 64
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: spec.members.address is an IPv4 address with a port, such as 203.0.113.7:9001
                      rule: self.matches('^([0-9]{1,3}[.]){3}[0-9]{1,3}:[0-9]{1,5}$')
                  admits:
                    description: |-
                      Fingerprint of the admin key of an owner whom the running chain is to admit. The status
                      shows it. Compare it with that owner before you set it.
                    maxLength: 64
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: >-
                        spec.members.admits has 64 hexadecimal digits; take the fingerprint from the
                        status
                      rule: self.matches('^[0-9a-f]{64}$')
                  chain:
                    description: |-
                      Name of a chain of several owners, the same at all of them. Each owner has a CretoCluster
                      with its own validators.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                  expels:
                    description: |-
                      Owner to expel: the fingerprint of its admin key, or its name, as in `status.owners`. Its
                      validators are removed one at a time, and then its admin key.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  external:
                    description: |-
                      Validators of a chain of one owner that run on machines outside of Kubernetes, beside the
                      pods that `replicas` counts. They are added and removed one at a time.
                    items:
                      description: >-
                        A validator on a machine outside of Kubernetes. `cretoai-node keys prove`
                        prints all of it.
                      properties:
                        name:
                          description: Name of the node, as `node.id` in its `node.toml`.
                          maxLength: 63
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: spec.members.external[].name has lower-case letters, digits, '-' and '.'
                            rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                        proof:
                          description: |-
                            Signature by which the node proves that it has the key and agrees to be a validator of this
                            chain, in base64.
                          maxLength: 8192
                          type: string
                        publicKey:
                          description: |-
                            Public key of the node: the 2592 bytes of an ML-DSA-87 key, in base64. Another key replaces
                            the one that the running chain knows.
                          maxLength: 4096
                          type: string
                      required:
                      - name
                      - proof
                      - publicKey
                      type: object
                    maxItems: 30
                    nullable: true
                    type: array
                  peers:
                    description: |-
                      Addresses of nodes that this CretoCluster does not run, as in `bootstrap_peers` of
                      `node.toml`, such as "/dns/creto.bob.example/udp/9001/quic". One address is enough, because
                      the members gossip the addresses of all members.
                    items:
                      maxLength: 300
                      type: string
                    maxItems: 31
                    type: array
                    x-kubernetes-validations:
                    - message: >-
                        spec.members.peers are written as /dns/creto.bob.example/udp/9001/quic or
                        /ip4/192.0.2.1/udp/9001/quic
                      rule: >-
                        self.all(peer,
                        peer.matches('^/(ip4|ip6|dns|dns4|dns6)/[-A-Za-z0-9.:]+/udp/[0-9]+/quic$'))
                  sign:
                    description: |-
                      Id that you approve, so that the admin key signs: first the id of the chain, later the id of
                      another owner's reconfiguration. The status shows the id. Compare it with the other owners
                      before you set it.
                    maxLength: 64
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: spec.members.sign has 64 hexadecimal digits; take the id from the status
                      rule: self.matches('^[0-9a-f]{64}$')
                type: object
                x-kubernetes-validations:
                - message: >-
                    spec.members needs either chain, the name of a chain of several owners, or
                    external, a list of machines outside of Kubernetes
                  rule: has(self.chain) != has(self.external)
                - message: >-
                    spec.members.sign, admits and expels are for a chain of several owners, which
                    spec.members.chain names; remove them
                  rule: has(self.chain) || (!has(self.sign) && !has(self.admits) && !has(self.expels))
              monitoring:
                default:
                  intervalSeconds: 15
                  prometheusRule: false
                  serviceMonitor: false
                description: Objects of the Prometheus Operator for this cluster.
                properties:
                  intervalSeconds:
                    default: 15
                    description: Seconds between two scrapes.
                    format: int32
                    maximum: 300.0
                    minimum: 1.0
                    type: integer
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels of these objects. A Prometheus selects its objects by labels.
                    maxProperties: 16
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.monitoring.labels must not have cretoai.io/* or app.kubernetes.io/name,
                        instance, component or managed-by, which the operator sets; use a prefix of your own
                      rule: >-
                        self.all(key, !key.startsWith('cretoai.io/') && !(key in
                        ['app.kubernetes.io/name', 'app.kubernetes.io/instance', 'app.kubernetes.io/component',
                        'app.kubernetes.io/managed-by']))
                  prometheusRule:
                    default: false
                    description: "Whether Prometheus knows the alerts: the operator creates a PrometheusRule."
                    type: boolean
                  serviceMonitor:
                    default: false
                    description: |-
                      Whether Prometheus scrapes nodes and gateway: the operator creates a ServiceMonitor and a
                      PodMonitor.
                    type: boolean
                  traces:
                    description: Traces of payloads. The default is none.
                    nullable: true
                    properties:
                      endpoint:
                        description: |-
                          Collector to which the nodes report, by OTLP over HTTP, such as
                          "http://collector.monitoring:4318".
                        maxLength: 300
                        type: string
                        x-kubernetes-validations:
                        - message: >-
                            spec.monitoring.traces.endpoint is http://, a name or address, and a port, such
                            as http://collector.monitoring:4318
                          rule: self.matches('^http://[-A-Za-z0-9.]+(:[0-9]{1,5})?$')
                      oneIn:
                        default: 100
                        description: One in this many payloads is traced.
                        format: int32
                        maximum: 1000000000.0
                        minimum: 1.0
                        type: integer
                    required:
                    - endpoint
                    type: object
                type: object
              paused:
                default: false
                description: "Whether reconciliation is paused: the operator only reports status. The nodes keep running."
                type: boolean
              placement:
                description: >-
                  Where the pods other than the validators run. Each field replaces that of
                  `podTemplate`.
                nullable: true
                properties:
                  archiver:
                    description: The archiver.
                    nullable: true
                    properties:
                      affinity:
                        description: Affinity, as in a pod. The operator validates it.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      nodeSelector:
                        additionalProperties:
                          type: string
                        description: Labels that a Node must have.
                        maxProperties: 32
                        nullable: true
                        type: object
                      priorityClassName:
                        description: PriorityClass of the pods.
                        maxLength: 253
                        nullable: true
                        type: string
                      tolerations:
                        description: Tolerations of the pods.
                        items:
                          properties:
                            effect:
                              type: string
                            key:
                              type: string
                            operator:
                              type: string
                            tolerationSeconds:
                              format: int64
                              type: integer
                            value:
                              type: string
                          type: object
                        maxItems: 32
                        nullable: true
                        type: array
                    type: object
                  gateway:
                    description: The gateway.
                    nullable: true
                    properties:
                      affinity:
                        description: Affinity, as in a pod. The operator validates it.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      nodeSelector:
                        additionalProperties:
                          type: string
                        description: Labels that a Node must have.
                        maxProperties: 32
                        nullable: true
                        type: object
                      priorityClassName:
                        description: PriorityClass of the pods.
                        maxLength: 253
                        nullable: true
                        type: string
                      tolerations:
                        description: Tolerations of the pods.
                        items:
                          properties:
                            effect:
                              type: string
                            key:
                              type: string
                            operator:
                              type: string
                            tolerationSeconds:
                              format: int64
                              type: integer
                            value:
                              type: string
                          type: object
                        maxItems: 32
                        nullable: true
                        type: array
                    type: object
                  history:
                    description: The history readers.
                    nullable: true
                    properties:
                      affinity:
                        description: Affinity, as in a pod. The operator validates it.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      nodeSelector:
                        additionalProperties:
                          type: string
                        description: Labels that a Node must have.
                        maxProperties: 32
                        nullable: true
                        type: object
                      priorityClassName:
                        description: PriorityClass of the pods.
                        maxLength: 253
                        nullable: true
                        type: string
                      tolerations:
                        description: Tolerations of the pods.
                        items:
                          properties:
                            effect:
                              type: string
                            key:
                              type: string
                            operator:
                              type: string
                            tolerationSeconds:
                              format: int64
                              type: integer
                            value:
                              type: string
                          type: object
                        maxItems: 32
                        nullable: true
                        type: array
                    type: object
                  jobs:
                    description: The Jobs of backups and restores.
                    nullable: true
                    properties:
                      affinity:
                        description: Affinity, as in a pod. The operator validates it.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      nodeSelector:
                        additionalProperties:
                          type: string
                        description: Labels that a Node must have.
                        maxProperties: 32
                        nullable: true
                        type: object
                      priorityClassName:
                        description: PriorityClass of the pods.
                        maxLength: 253
                        nullable: true
                        type: string
                      tolerations:
                        description: Tolerations of the pods.
                        items:
                          properties:
                            effect:
                              type: string
                            key:
                              type: string
                            operator:
                              type: string
                            tolerationSeconds:
                              format: int64
                              type: integer
                            value:
                              type: string
                          type: object
                        maxItems: 32
                        nullable: true
                        type: array
                    type: object
                type: object
              podTemplate:
                default: {}
                description: Additions to the pods of nodes, gateway and backups.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Further annotations.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.podTemplate.annotations must not have cretoai.io/*; use a prefix of your
                        own
                      rule: self.all(key, !key.startsWith('cretoai.io/'))
                  imagePullSecrets:
                    description: Names of the Secrets with which the image is pulled.
                    items:
                      maxLength: 253
                      minLength: 1
                      type: string
                    maxItems: 8
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Further labels.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.podTemplate.labels must not have cretoai.io/* or app.kubernetes.io/name,
                        instance, component or managed-by, which the operator sets; use a prefix of your
                        own
                      rule: >-
                        self.all(key, !key.startsWith('cretoai.io/') && !(key in
                        ['app.kubernetes.io/name', 'app.kubernetes.io/instance', 'app.kubernetes.io/component',
                        'app.kubernetes.io/managed-by']))
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a host must have to run the pods.
                    maxProperties: 32
                    type: object
                  priorityClassName:
                    description: PriorityClass of the pods of nodes and gateway.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  tolerations:
                    description: Tolerations added to the pods.
                    items:
                      properties:
                        effect:
                          type: string
                        key:
                          type: string
                        operator:
                          type: string
                        tolerationSeconds:
                          format: int64
                          type: integer
                        value:
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                type: object
              preflight:
                default: Report
                description: What to do if preflight checks find slow disks, clock skew or UDP packet loss.
                enum:
                - Report
                - Require
                type: string
              remediation:
                default:
                  byzantine: Alert
                  lostVolume: Replace
                description: Automatic repairs for validators that cannot recover.
                properties:
                  byzantine:
                    default: Alert
                    description: "Reaction to a validator that violated the protocol: the chain holds proof against its key."
                    enum:
                    - Alert
                    - Replace
                    type: string
                  lostVolume:
                    default: Replace
                    description: |-
                      Reaction to a validator whose pod comes back on a new volume, or on an older copy of its
                      volume.
                    enum:
                    - Replace
                    - Alert
                    type: string
                type: object
              replicas:
                description: |-
                  Number of validators: 1 for development, or 3 to 31. n validators tolerate (n-1)/3 faulty
                  ones, rounded down: 3 tolerate none, 4 tolerate one. In a new chain, 6 also tolerate two
                  absent ones, and 9 three. Validators are added and removed one at a time.
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                type: integer
              resources:
                default:
                  requests:
                    cpu: 100m
                    memory: 256Mi
                description: CPU and memory of each node.
                properties:
                  limits:
                    additionalProperties:
                      description: A quantity, such as 500m or 1Gi.
                      pattern: >-
                        ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                      x-kubernetes-int-or-string: true
                    description: |-
                      Amounts that a node may use at most. Set memory to at least twice the sum of
                      `tuning.cacheSizeMb` and `tuning.writeBufferMb`.
                    maxProperties: 16
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.resources.limits.memory is less than 1M ('m' means milli); add a unit,
                        such as 512Mi
                      optionalOldSelf: true
                      rule: "(!('memory' in self) || (type(self['memory']) == int ? self['memory'] == 0 || self['memory'] >= 1000000 : !isQuantity(self['memory']) || !quantity(self['memory']).isGreaterThan(quantity('0')) || !quantity(self['memory']).isLessThan(quantity('1M')))) || (oldSelf.hasValue() && oldSelf.value() == self)"
                  requests:
                    additionalProperties:
                      description: A quantity, such as 500m or 1Gi.
                      pattern: >-
                        ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                      x-kubernetes-int-or-string: true
                    default:
                      cpu: 100m
                      memory: 256Mi
                    description: Amounts that the scheduler reserves.
                    maxProperties: 16
                    type: object
                    x-kubernetes-validations:
                    - message: >-
                        spec.resources.requests.memory is less than 1M ('m' means milli); add a unit,
                        such as 512Mi
                      optionalOldSelf: true
                      rule: "(!('memory' in self) || (type(self['memory']) == int ? self['memory'] == 0 || self['memory'] >= 1000000 : !isQuantity(self['memory']) || !quantity(self['memory']).isGreaterThan(quantity('0')) || !quantity(self['memory']).isLessThan(quantity('1M')))) || (oldSelf.hasValue() && oldSelf.value() == self)"
                type: object
              storage:
                default:
                  retentionPolicy: Retain
                  size: 10Gi
                description: The volume of each node.
                properties:
                  autoExpand:
                    description: Grows the volumes by at least half when they have less than 14 days or 15% left.
                    nullable: true
                    properties:
                      maxSize:
                        description: Size beyond which no volume is grown.
                        maxLength: 32
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: spec.storage.autoExpand.maxSize must be a size with a unit, such as 500Gi
                          rule: isQuantity(self) && !quantity(self).isLessThan(quantity('1M'))
                    required:
                    - maxSize
                    type: object
                  records:
                    description: Records that each node keeps. The default is all.
                    nullable: true
                    properties:
                      maxAgeHours:
                        description: |-
                          Hours for which records are kept. Let them be several times as long as the interval between
                          backups. The default is no limit.
                        format: int32
                        maximum: 876000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      maxSizeMb:
                        description: |-
                          Size of the database, in MiB, above which the oldest records are deleted. The default is
                          no limit.
                        format: int32
                        maximum: 1073741824.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      requireArchived:
                        description: |-
                          Delete only records that a verified backup holds. The default is true, so without
                          `spec.backup` nothing is deleted.
                        nullable: true
                        type: boolean
                    type: object
                  retentionPolicy:
                    default: Retain
                    description: |-
                      Policy for volumes, genesis and admin key when the CretoCluster is deleted. With Retain they
                      stay, and a new CretoCluster of this name adopts them. With Delete they are deleted
                      permanently.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  size:
                    default: 10Gi
                    description: |-
                      Size of each volume. Volumes grow if the storage class allows expansion, and never shrink.
                      After a failed expansion the size can be lowered to `status.storageSize` or more.
                    maxLength: 32
                    minLength: 1
                    type: string
                    x-kubernetes-validations:
                    - message: spec.storage.size must be a quantity above zero, such as 10Gi
                      rule: isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))
                    - message: spec.storage.size is less than 1M ('m' means milli); add a unit, such as 10Gi
                      optionalOldSelf: true
                      rule: >-
                        (!isQuantity(self) || !quantity(self).isLessThan(quantity('1M'))) ||
                        (oldSelf.hasValue() && oldSelf.value() == self)
                  storageClassName:
                    description: |-
                      Storage class of the volumes. The default is the default class of the Kubernetes cluster.
                      A change applies to new claims; `kubectl creto migrate-storage` moves the others.
                    maxLength: 253
                    nullable: true
                    type: string
                type: object
              topologySpreadConstraints:
                description: |-
                  Constraints on how the pods spread. If omitted, the pods spread over hosts and zones where
                  there are several. An even spread over the zones is then required if `zones` is 2 or more,
                  or if there are six validators or more.
                items:
                  properties:
                    labelSelector:
                      properties:
                        matchExpressions:
                          items:
                            properties:
                              key:
                                type: string
                              operator:
                                type: string
                              values:
                                items:
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                          type: array
                        matchLabels:
                          additionalProperties:
                            type: string
                          type: object
                      type: object
                    matchLabelKeys:
                      items:
                        type: string
                      type: array
                    maxSkew:
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483648.0
                      type: integer
                    minDomains:
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483648.0
                      type: integer
                    nodeAffinityPolicy:
                      type: string
                    nodeTaintsPolicy:
                      type: string
                    topologyKey:
                      type: string
                    whenUnsatisfiable:
                      type: string
                  required:
                  - maxSkew
                  - topologyKey
                  - whenUnsatisfiable
                  type: object
                maxItems: 8
                type: array
              tuning:
                default:
                  cacheSizeMb: 128
                  logLevel: info
                  writeBufferMb: 32
                description: Settings of caches and logs, as in `node.toml`.
                properties:
                  cacheSizeMb:
                    default: 128
                    description: Size of RocksDB's cache, in MiB.
                    format: int32
                    maximum: 65536.0
                    minimum: 8.0
                    type: integer
                  logLevel:
                    default: info
                    description: Level of the nodes' logs.
                    enum:
                    - error
                    - warn
                    - info
                    - debug
                    - trace
                    type: string
                  writeBufferMb:
                    default: 32
                    description: Size of RocksDB's write buffers, in MiB.
                    format: int32
                    maximum: 4096.0
                    minimum: 8.0
                    type: integer
                type: object
              zones:
                description: |-
                  Number of zones that the validators must spread over. A new validator waits for a Node in a
                  zone that has none yet, which makes an autoscaler add one. The default is the zones that
                  have a Node at that time. `topologySpreadConstraints` takes its place.
                format: int32
                maximum: 31.0
                minimum: 1.0
                nullable: true
                type: integer
            required:
            - replicas
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of the cluster.
            nullable: true
            properties:
              acceptedAffinities:
                description: |-
                  The last valid affinity of each component in `spec.placement`. It stays in use while the
                  spec has an invalid one.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              agreedAt:
                description: Time at which f+1 or more nodes last agreed on facts of the chain.
                format: date-time
                nullable: true
                type: string
              api:
                description: The gateway's pods, if there is a gateway.
                nullable: true
                properties:
                  ready:
                    description: Number of pods that serve clients.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  replicas:
                    description: Number of pods that should exist.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                required:
                - ready
                - replicas
                type: object
              archive:
                description: Progress of continuous archiving, if it is enabled.
                nullable: true
                properties:
                  archivedUntil:
                    description: Every record that was certified before this time is archived.
                    format: date-time
                    nullable: true
                    type: string
                  destinations:
                    description: |-
                      Destinations that hold records, each as JSON. An earlier one is listed until its history is
                      copied into the present one.
                    items:
                      type: string
                    maxItems: 32
                    type: array
                  firstExpiry:
                    description: Time at which the ledger's first records expire. It is set from a week before.
                    format: date-time
                    nullable: true
                    type: string
                  lagSeconds:
                    description: Age of `archivedUntil` when the operator last checked.
                    format: int64
                    nullable: true
                    type: integer
                  oldestRecord:
                    description: >-
                      Oldest record that the bucket still has, in any object, backup or entry of the
                      trash.
                    nullable: true
                    properties:
                      keptBy:
                        description: >-
                          What keeps it, such as "hold" or "backup". Absent unless it is overdue for
                          deletion.
                        nullable: true
                        type: string
                      time:
                        description: Time of the record.
                        format: date-time
                        type: string
                    required:
                    - time
                    type: object
                  place:
                    description: Location that the other fields describe, such as "s3://chains/prod".
                    type: string
                  problems:
                    description: Codes of the problems that degrade the archive, such as "rollback".
                    items:
                      type: string
                    type: array
                  sequence:
                    description: Last archived sequence.
                    format: int64
                    nullable: true
                    type: integer
                  trash:
                    description: Expired records that only the trash has.
                    nullable: true
                    properties:
                      keptBy:
                        description: "What keeps them beyond the delay: \"hold\", \"settings\" or \"retentionPolicy\"."
                        nullable: true
                        type: string
                      records:
                        description: Number of these records.
                        format: int64
                        type: integer
                      since:
                        description: Time at which the first of them entered the trash.
                        format: date-time
                        type: string
                      until:
                        description: >-
                          Time from which the first of them are deleted for good. Absent while something
                          keeps them.
                        format: date-time
                        nullable: true
                        type: string
                    required:
                    - records
                    - since
                    type: object
                required:
                - place
                type: object
              bootstrapVersion:
                description: >-
                  Version of the nodes that bootstrapped the chain, if its genesis ConfigMap
                  records it.
                nullable: true
                type: string
              bootstrapped:
                default: false
                description: Whether the chain is bootstrapped. It never becomes false again.
                type: boolean
              chainEnd:
                description: |-
                  Chain ID and last sequence, once hibernation has archived all records. A restore with this
                  `end` loses none of them.
                nullable: true
                type: string
              chainId:
                description: "Hash of the genesis, which identifies the chain: 64 hexadecimal digits."
                nullable: true
                type: string
              conditions:
                description: |-
                  Ready, Degraded and ConfigWarning sum up the others; kstatus reads Reconciling and Stalled.
                  `kubectl creto status` lists those that need attention, each with its next step.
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
                maxItems: 40
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              epoch:
                description: Epoch that f+1 or more nodes agree on.
                format: int64
                nullable: true
                type: integer
              image:
                description: "Image that the nodes run, once all of them do: a cluster that names none keeps it."
                nullable: true
                type: string
              imageHistory:
                description: Images that the nodes have run, the newest last.
                items:
                  description: An image that the nodes have run.
                  properties:
                    image:
                      description: Name of the image.
                      type: string
                    protocolVersion:
                      description: Newest protocol version that it supports.
                      format: int64
                      type: integer
                  required:
                  - image
                  - protocolVersion
                  type: object
                maxItems: 8
                type: array
              imageVersion:
                description: Version of that image.
                nullable: true
                type: string
              lastBackup:
                description: Newest backup that was verified.
                nullable: true
                properties:
                  id:
                    description: Id of the backup in the bucket.
                    type: string
                  name:
                    description: Name of the CretoBackup.
                    type: string
                  sequence:
                    description: Last sequence in the backup.
                    format: int64
                    type: integer
                  time:
                    description: Time at which the backup was made.
                    format: date-time
                    type: string
                required:
                - id
                - name
                - sequence
                - time
                type: object
              leader:
                description: Leader of that view, by pod name.
                nullable: true
                type: string
              lostNodes:
                description: Nodes that have pods of the cluster and do not respond.
                items:
                  type: string
                type: array
              members:
                description: The validators, and the pods that are to become validators.
                items:
                  description: One validator.
                  properties:
                    absentSince:
                      description: Time since which the node has certainly not voted.
                      format: date-time
                      nullable: true
                      type: string
                    backfillPercent:
                      description: |-
                        Share of the older records that the node has copied. Present only while its history is
                        incomplete; it may vote meanwhile.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483648.0
                      nullable: true
                      type: integer
                    firstSequence:
                      description: Oldest record that the node says it has.
                      format: int64
                      nullable: true
                      type: integer
                    historyTruncated:
                      description: True if the node stopped copying older records because no peer supplied them.
                      nullable: true
                      type: boolean
                    keyFingerprint:
                      description: BLAKE3 of the validator's public key, 64 hexadecimal digits.
                      nullable: true
                      type: string
                    keySince:
                      description: Time at which the operator first saw that key.
                      format: date-time
                      nullable: true
                      type: string
                    lag:
                      description: |-
                        Number of sequences by which the node is behind the sequence that f+1 or more nodes agree
                        on.
                      format: int64
                      nullable: true
                      type: integer
                    lastSeen:
                      description: Time of the node's last response before this status was written.
                      format: date-time
                      nullable: true
                      type: string
                    message:
                      description: Reason why the node waits, or its fault.
                      nullable: true
                      type: string
                    name:
                      description: Name of the validator's pod.
                      type: string
                    nodeId:
                      description: Id of the validator on the chain.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483648.0
                      nullable: true
                      type: integer
                    role:
                      description: |-
                        Validator, CatchingUp, Isolated (not connected to its peers), Learner, Waiting, Down,
                        Silent, Unreachable, Stale (its volume is an older copy), Foreign (its key or chain is not
                        that of the genesis) or Dissenting (it contradicts the other nodes).
                      type: string
                    sequence:
                      description: Newest sequence that the node says it executed.
                      format: int64
                      nullable: true
                      type: integer
                    version:
                      description: Version of the node.
                      nullable: true
                      type: string
                  required:
                  - name
                  - role
                  type: object
                maxItems: 31
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              outdatedClaims:
                description: >-
                  Claims of validators that have another class than
                  `spec.storage.storageClassName`.
                items:
                  maxLength: 63
                  type: string
                maxItems: 31
                type: array
              owners:
                description: Present and former owners of a multi-owner chain.
                items:
                  description: An owner of a multi-owner chain.
                  properties:
                    adminKey:
                      description: Fingerprint of the owner's admin key.
                      type: string
                    expelled:
                      description: Whether the key has been removed from the chain.
                      type: boolean
                    name:
                      description: |-
                        Name from the genesis, or from the owner's offer when its key was first seen on the chain.
                        Absent if no offer names it unambiguously.
                      nullable: true
                      type: string
                  required:
                  - adminKey
                  type: object
                maxItems: 64
                type: array
              protocolVersion:
                description: Protocol version of the newest proven epoch.
                format: int64
                nullable: true
                type: integer
              quorum:
                description: "Numbers of nodes: all, those that a decision needs, and those that participate."
                nullable: true
                properties:
                  faultTolerance:
                    description: Number of faulty validators, even malicious ones, that the chain tolerates.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  participating:
                    description: Number of validators that participate now, as the operator sees it.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  required:
                    description: Number of validators that a decision needs.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  size:
                    description: Number of validators.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                required:
                - faultTolerance
                - participating
                - required
                - size
                type: object
              replicas:
                description: Number of validators, for `kubectl scale` and autoscalers.
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                nullable: true
                type: integer
              restored:
                description: State up to which the chain was restored from a backup, if it was.
                nullable: true
                properties:
                  chainId:
                    description: Id of the old chain, 64 hexadecimal digits.
                    type: string
                  sequence:
                    description: Last sequence that was restored.
                    format: int64
                    type: integer
                  time:
                    description: Time of that sequence, by the clock of the old chain.
                    format: date-time
                    type: string
                required:
                - chainId
                - sequence
                - time
                type: object
              safeguards:
                description: >-
                  The protections that are in force, which a later spec may not give up by
                  leaving a field out.
                nullable: true
                properties:
                  acceptsWrites:
                    default: false
                    description: |-
                      Whether the ledger has been opened for writes. A new one with a generated backup key waits
                      for its recovery file.
                    type: boolean
                  backupKeyId:
                    description: ID of the backup key in use.
                    nullable: true
                    type: string
                  backups:
                    description: How backups are stored.
                    enum:
                    - Encrypted
                    - Unencrypted
                    nullable: true
                    type: string
                  digestTopics:
                    description: Topics that store only digests.
                    items:
                      type: string
                    maxItems: 128
                    type: array
                  limitedClients:
                    description: Clients that are limited to some topics.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  protectedFields:
                    description: Fields that the spec may change, but not leave out.
                    items:
                      description: A field of the spec whose present value protects the ledger.
                      enum:
                      - Callers
                      - Certificate
                      - SourceRanges
                      - Backup
                      - EncryptionSecret
                      type: string
                    maxItems: 8
                    type: array
                  requiresAccessRecord:
                    description: >-
                      Whether `api.accessRecord` is `required`. That stays in force if the field is
                      left out.
                    type: boolean
                  savedDestination:
                    description: >-
                      Digest of the backup destination, for a recovery file that was saved without
                      one.
                    nullable: true
                    type: string
                  undecided:
                    description: |-
                      Settings that an upgrade has kept, because their default would have done harm. Each stays
                      until the spec states it.
                    items:
                      description: >-
                        A setting that is off only because an upgraded ledger's spec has never stated
                        it.
                      enum:
                      - Gateway
                      - Tokens
                      - Tls
                      - Encryption
                      - Schedule
                      - Fence
                      - Pruning
                      type: string
                    maxItems: 8
                    type: array
                type: object
              selector:
                description: Selector of the nodes' pods, for `kubectl scale` and autoscalers.
                nullable: true
                type: string
              sequence:
                description: Newest sequence whose chain hash f+1 or more nodes agree on.
                format: int64
                nullable: true
                type: integer
              standby:
                description: How recent the destination is, while the cluster is a standby.
                nullable: true
                properties:
                  anchorKey:
                    description: |-
                      Verifier key of the witnessed log that a failover starts. Witnesses need it beforehand, and
                      auditors only at the failover.
                    nullable: true
                    type: string
                  archivedAt:
                    description: Time at which that record was archived.
                    format: date-time
                    nullable: true
                    type: string
                  chainId:
                    description: >-
                      Chain that a restore would take, 64 hexadecimal digits. The bucket's claim is
                      not verified.
                    nullable: true
                    type: string
                  keyMissing:
                    description: >-
                      Whether the standby lacks the backup key, so that it checks only the names of
                      objects.
                    nullable: true
                    type: boolean
                  sequence:
                    description: Last sequence up to which no record is missing.
                    format: int64
                    nullable: true
                    type: integer
                type: object
              storage:
                description: Growth of the validators' volumes, as far as it is known.
                nullable: true
                properties:
                  conversionPercent:
                    description: |-
                      Percentage of records that the slowest validator has converted to segments, while one
                      converts.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    nullable: true
                    type: integer
                  daysUntilFull:
                    description: |-
                      Days until the node rejects payloads. Absent if the growth is unknown or zero, or if
                      retention ends it first.
                    format: int64
                    nullable: true
                    type: integer
                  growthBytesPerDay:
                    description: Lasting growth in bytes per day. It is known after an hour at the earliest.
                    format: int64
                    nullable: true
                    type: integer
                type: object
              storageSize:
                description: "Size of the smallest validator volume: its request, or its capacity if that is less."
                maxLength: 32
                nullable: true
                type: string
              successors:
                description: |-
                  Restored chains of this namespace and name that continue this one, as the archiver last
                  reported them.
                items:
                  description: >-
                    A restored chain of the same namespace and name that continues this cluster's
                    chain.
                  properties:
                    authentic:
                      description: >-
                        Whether a holder of the backup key wrote it. Otherwise any writer of the bucket
                        may have.
                      type: boolean
                    chainId:
                      description: Id of that chain, 64 hexadecimal digits.
                      type: string
                  required:
                  - authentic
                  - chainId
                  type: object
                maxItems: 16
                type: array
              summary:
                description: "Human-readable summary: the columns of `kubectl get`."
                nullable: true
                properties:
                  nodes:
                    description: Nodes that participate / all nodes, such as "4/4".
                    type: string
                  quorum:
                    description: >-
                      Whether a quorum is available and how many validators it needs, such as "yes
                      (needs 3)".
                    type: string
                  status:
                    description: One sentence, derived from the conditions.
                    type: string
                  suspected:
                    default: ""
                    description: "\"none\", or the suspected members joined by commas."
                    type: string
                  tolerates:
                    description: Further faults that the chain tolerates now, such as "1 faulty".
                    type: string
                required:
                - nodes
                - quorum
                - status
                - tolerates
                type: object
              suspected:
                description: |-
                  Pod names of the members against which the chain holds proof of a violation, as f+1 or more
                  nodes agree. Their reputation is below full.
                items:
                  type: string
                maxItems: 31
                type: array
              ungrownSince:
                description: Time since which volumes are smaller than this generation asks.
                format: date-time
                nullable: true
                type: string
              unprovenSince:
                description: Time of the first pod template since the last one that proved itself.
                format: date-time
                nullable: true
                type: string
              updatedReplicas:
                description: Pods that were created from the newest template.
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                nullable: true
                type: integer
              version:
                description: Version of the nodes that responded. Several versions are joined by commas.
                nullable: true
                type: string
              view:
                description: View that f+1 or more nodes agree on.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: CretoCluster
        type: object
        x-kubernetes-validations:
        - message: >-
            metadata.name must have at most 40 characters, so that the names of its pods
            and labels fit; choose a shorter name
          rule: self.metadata.name.size() <= 40
        - message: >-
            metadata.name must begin with a letter and hold only lower-case letters, digits
            and '-', since Services are named after it
          rule: >-
            self.metadata.name.size() > 40 ||
            self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - fieldPath: .spec.bootstrap
          message: >-
            spec.bootstrap is immutable once the chain exists; remove it, or restore into
            another CretoCluster
          rule: "!has(oldSelf.status) || !has(oldSelf.status.bootstrapped) || !oldSelf.status.bootstrapped || !has(self.spec.bootstrap) || (has(oldSelf.spec.bootstrap) && self.spec.bootstrap == oldSelf.spec.bootstrap)"
        - fieldPath: .spec.replicas
          message: >-
            spec.replicas must be 1 (development) or 3 to 31; set 4, the least that
            tolerates one faulty node
          rule: >-
            self.spec.replicas == 1 || (self.spec.replicas >= 3 && self.spec.replicas <=
            31) || (self.spec.replicas == 2 && has(self.spec.members))
        - fieldPath: .spec.members
          message: "spec.members.chain cannot be combined with spec.api, spec.bootstrap, spec.keys.admin.replaces or replacesSigner: a gateway compares more nodes than one owner has, and one owner alone can neither restore a chain nor replace an admin key; remove the other field"
          rule: "!has(self.spec.members) || !has(self.spec.members.chain) || ((!has(self.spec.api) || (has(self.spec.api.disabled) && self.spec.api.disabled)) && !has(self.spec.bootstrap) && (!has(self.spec.keys) || !has(self.spec.keys.admin) || (!has(self.spec.keys.admin.replaces) && !has(self.spec.keys.admin.replacesSigner))))"
        - fieldPath: .spec.members.address
          message: >-
            spec.members.address can name only one validator, but spec.replicas is above 1;
            remove it, and have the other owners name all addresses in their
            spec.members.peers
          rule: "!has(self.spec.members) || !has(self.spec.members.address) || self.spec.replicas == 1"
        - fieldPath: .spec.members.expels
          message: >-
            spec.members.expels must name another owner; to leave the chain, have one of
            the others name you
          rule: "!has(self.spec.members) || !has(self.spec.members.expels) || self.spec.members.expels != self.metadata.name"
        - fieldPath: .spec.members
          message: >-
            spec.members.chain is immutable once the chain is bootstrapped; set it back, or
            create another CretoCluster
          rule: "!has(oldSelf.status) || !has(oldSelf.status.bootstrapped) || !oldSelf.status.bootstrapped || (has(self.spec.members) && has(self.spec.members.chain) ? self.spec.members.chain : '') == (has(oldSelf.spec.members) && has(oldSelf.spec.members.chain) ? oldSelf.spec.members.chain : '')"
        - fieldPath: .spec.storage.size
          messageExpression: "'spec.storage.size never shrinks: the volumes are ' + oldSelf.status.storageSize + '; set ' + oldSelf.status.storageSize + ' or more' + (has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped ? '' : ', or delete the CretoCluster and apply it again: its chain is not bootstrapped yet')"
          rule: "!has(oldSelf.status) || !has(oldSelf.status.storageSize) || !isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size) || quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || quantity(self.spec.storage.size).compareTo(quantity(oldSelf.status.storageSize)) >= 0"
        - fieldPath: .spec.tuning.cacheSizeMb
          message: >-
            spec.tuning.cacheSizeMb exceeds spec.resources.limits.memory, so the nodes
            would be OOM-killed; lower the cache size or raise the limit
          optionalOldSelf: true
          rule: "!has(self.spec.tuning) || self.spec.tuning.cacheSizeMb <= 128 || !has(self.spec.resources) || !has(self.spec.resources.limits) || !('memory' in self.spec.resources.limits) || type(self.spec.resources.limits['memory']) == int || !isQuantity(self.spec.resources.limits['memory']) || quantity(self.spec.resources.limits['memory']).asApproximateFloat() >= double(self.spec.tuning.cacheSizeMb) * 1048576.0 || (oldSelf.hasValue() && oldSelf.value().spec.tuning.cacheSizeMb == self.spec.tuning.cacheSizeMb && oldSelf.value().spec.resources.limits == self.spec.resources.limits)"
        - message: >-
            leaving out spec.api.clients and spec.api.tokens would replace this ledger's
            callers by the default clients; keep them, or list the clients that you want
          rule: "!(((has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped) || has(oldSelf.spec.bootstrap)) && ((has(oldSelf.spec.api) && has(oldSelf.spec.api.clients)) || (has(oldSelf.spec.api) && has(oldSelf.spec.api.tokens))) && !((has(self.spec.api) && has(self.spec.api.disabled)) && self.spec.api.disabled) && !(has(self.spec.api) && has(self.spec.api.clients)) && !(has(self.spec.api) && has(self.spec.api.tokens)) && !((has(self.spec.api) && has(self.spec.api.anonymous)) && self.spec.api.anonymous))"
        - message: >-
            leaving out spec.api.tls.secretName would replace the certificate that clients
            trust; keep it, or set spec.api.tls.generate to true
          rule: "!(((has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped) || has(oldSelf.spec.bootstrap)) && ((has(oldSelf.spec.api) && has(oldSelf.spec.api.tls) && has(oldSelf.spec.api.tls.secretName))) && !((has(self.spec.api) && has(self.spec.api.disabled)) && self.spec.api.disabled) && !(has(self.spec.api) && has(self.spec.api.tls) && has(self.spec.api.tls.secretName)) && !(has(self.spec.api) && has(self.spec.api.tls) && has(self.spec.api.tls.generate)))"
        - message: >-
            leaving out spec.api.service.loadBalancerSourceRanges would admit every
            address; keep them, or list 0.0.0.0/0
          rule: "!(((has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped) || has(oldSelf.spec.bootstrap)) && (((has(oldSelf.spec.api) && has(oldSelf.spec.api.service) && has(oldSelf.spec.api.service.type)) && oldSelf.spec.api.service.type == 'LoadBalancer') && ((has(oldSelf.spec.api) && has(oldSelf.spec.api.service) && has(oldSelf.spec.api.service.loadBalancerSourceRanges)) && oldSelf.spec.api.service.loadBalancerSourceRanges.size() > 0)) && ((has(self.spec.api) && has(self.spec.api.service) && has(self.spec.api.service.type)) && self.spec.api.service.type == 'LoadBalancer') && !((has(self.spec.api) && has(self.spec.api.service) && has(self.spec.api.service.loadBalancerSourceRanges)) && self.spec.api.service.loadBalancerSourceRanges.size() > 0))"
        - message: >-
            leaving out spec.backup would end this ledger's backups; keep it, or first set
            spec.backup.suspend and spec.backup.continuous.disabled to true
          rule: "!(((has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped) || has(oldSelf.spec.bootstrap)) && ((has(oldSelf.spec.backup)) && !(((has(oldSelf.spec.backup) && has(oldSelf.spec.backup.suspend)) && oldSelf.spec.backup.suspend) && ((has(oldSelf.spec.backup) && has(oldSelf.spec.backup.continuous) && has(oldSelf.spec.backup.continuous.disabled)) && oldSelf.spec.backup.continuous.disabled))) && !(has(self.spec.backup)))"
        - message: >-
            leaving out spec.backup.destination.encryptionSecret would change the backup
            key; keep it, or set spec.backup.generateKey to true
          rule: "!(((has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped) || has(oldSelf.spec.bootstrap)) && ((has(oldSelf.spec.backup) && has(oldSelf.spec.backup.destination) && has(oldSelf.spec.backup.destination.encryptionSecret)) && !((has(oldSelf.spec.backup) && has(oldSelf.spec.backup.generateKey)) && oldSelf.spec.backup.generateKey)) && (has(self.spec.backup)) && !(has(self.spec.backup) && has(self.spec.backup.destination) && has(self.spec.backup.destination.encryptionSecret)) && !(has(self.spec.backup) && has(self.spec.backup.generateKey)))"
        - message: >-
            leaving out topics of a client in spec.api.clients would grant it all topics;
            keep them, or set topics to ["*"]
          rule: "!(((has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped) || has(oldSelf.spec.bootstrap)) && (has(oldSelf.spec.api) && has(oldSelf.spec.api.clients)) && (has(self.spec.api) && has(self.spec.api.clients)) && self.spec.api.clients.exists(client, !has(client.topics) && oldSelf.spec.api.clients.exists(old, old.name == client.name && has(old.topics) && !('*' in old.topics))))"
        - message: >-
            leaving out digestOnly in spec.api.intake.topics would store that topic's
            events in the clear; keep the rule, or set it to false
          rule: "!(((has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped) || has(oldSelf.spec.bootstrap)) && (has(oldSelf.spec.api) && has(oldSelf.spec.api.intake) && has(oldSelf.spec.api.intake.topics)) && oldSelf.spec.api.intake.topics.exists(old, has(old.digestOnly) && old.digestOnly && !((has(self.spec.api) && has(self.spec.api.intake) && has(self.spec.api.intake.topics)) && self.spec.api.intake.topics.exists(topic, topic.name == old.name && has(topic.digestOnly)))))"
        - message: >-
            spec.api.tls.generate and spec.backup.generateKey may be left out once
            status.safeguards exists; upgrade the operator first
          rule: "!(((has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped) || has(oldSelf.spec.bootstrap)) && has(oldSelf.status) && has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped && !has(oldSelf.status.safeguards) && ((((has(oldSelf.spec.api) && has(oldSelf.spec.api.tls) && has(oldSelf.spec.api.tls.generate)) && oldSelf.spec.api.tls.generate) && !(has(self.spec.api) && has(self.spec.api.tls)) && !((has(self.spec.api) && has(self.spec.api.disabled)) && self.spec.api.disabled)) || (((has(oldSelf.spec.backup) && has(oldSelf.spec.backup.generateKey)) && oldSelf.spec.backup.generateKey) && !(has(self.spec.backup) && has(self.spec.backup.generateKey)) && !(has(self.spec.backup) && has(self.spec.backup.destination) && has(self.spec.backup.destination.encryptionSecret)))))"
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
{{- end }}
