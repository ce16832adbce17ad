apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: taskactions.flyte.org
spec:
  group: flyte.org
  names:
    kind: TaskAction
    listKind: TaskActionList
    plural: taskactions
    singular: taskaction
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Run
      type: string
      jsonPath: .spec.runName
    - name: Action
      type: string
      jsonPath: .spec.actionName
    - name: TaskType
      type: string
      jsonPath: .spec.taskType
    - name: Status
      type: string
      jsonPath: .status.conditions[?(@.type=='Progressing')].reason
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Progressing
      type: string
      jsonPath: .status.conditions[?(@.type=='Progressing')].status
      priority: 1
    - name: Succeeded
      type: string
      jsonPath: .status.conditions[?(@.type=='Succeeded')].status
      priority: 1
    - name: Failed
      type: string
      jsonPath: .status.conditions[?(@.type=='Failed')].status
      priority: 1
    schema:
      openAPIV3Schema:
        type: object
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            properties:
              actionName:
                type: string
                minLength: 1
                maxLength: 30
              actionType:
                type: string
                enum:
                - task
                - condition
              cacheKey:
                type: string
                maxLength: 256
              conditionSpec:
                type: string
                format: byte
              domain:
                type: string
                minLength: 1
                maxLength: 63
              envVars:
                type: object
                additionalProperties:
                  type: string
              group:
                type: string
                maxLength: 256
              inputUri:
                type: string
              interruptible:
                type: boolean
              parentActionName:
                type: string
                minLength: 1
                maxLength: 30
              project:
                type: string
                minLength: 1
                maxLength: 63
              recoveredFrom:
                type: object
                properties:
                  attempts:
                    type: integer
                  cacheStatus:
                    type: integer
                  output:
                    type: string
                    format: byte
                  outputUri:
                    type: string
                  sourceRunName:
                    type: string
              runName:
                type: string
                minLength: 1
                maxLength: 30
              runOutputBase:
                type: string
              shortName:
                type: string
                maxLength: 63
              taskTemplate:
                type: string
                format: byte
              taskType:
                type: string
                maxLength: 63
            required:
            - actionName
            - domain
            - project
            - runName
          status:
            type: object
            properties:
              attempts:
                type: integer
                format: int32
                minimum: 0
              cacheStatus:
                type: integer
                format: int32
              conditions:
                type: array
                items:
                  type: object
                  properties:
                    lastTransitionTime:
                      type: string
                      format: date-time
                    message:
                      type: string
                    observedGeneration:
                      type: integer
                      format: int64
                      minimum: 0
                    reason:
                      type: string
                    status:
                      type: string
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                    type:
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
              errorState:
                type: object
                properties:
                  code:
                    type: string
                  kind:
                    type: string
                  message:
                    type: string
              phaseHistory:
                type: array
                items:
                  type: object
                  properties:
                    message:
                      type: string
                    occurredAt:
                      type: string
                      format: date-time
                    phase:
                      type: string
                  required:
                  - occurredAt
                  - phase
              pluginPhase:
                type: string
              pluginPhaseVersion:
                type: integer
                format: int32
                minimum: 0
              pluginState:
                type: string
                format: byte
              pluginStateVersion:
                type: integer
                minimum: 0
                maximum: 255
              signalValue:
                type: string
                format: byte
              signalledAt:
                type: string
                format: date-time
              signalledBy:
                type: string
              stateJson:
                type: string
              systemFailures:
                type: integer
                format: int32
                minimum: 0
