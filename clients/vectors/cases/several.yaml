apiVersion: v1
binaryData:
  genesis: AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA
kind: ConfigMap
metadata:
  name: prod-genesis
apiVersion: v1
binaryData:
  genesis: BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB
kind: ConfigMap
metadata:
  name: prod-genesis
