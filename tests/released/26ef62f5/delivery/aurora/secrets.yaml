apiVersion: v1
items:
- apiVersion: v1
  data:
    ca.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJpekNDQVQyZ0F3SUJBZ0lRY2Y0RzNzSDN4ZTROSkNxQ3FteDF5akFGQmdNclpYQXdSREZDTUVBR0ExVUUKQXd3NWNHVmhkQ0J0WlhOb0lHWXlObUl4T0dNNUxXTTNZV0l0TkRNNFpTMWlZV1F5TFdaa05XUmtOMlZrTlRobApOeUF4TnprNE5qa3hOakF5TUI0WERUSTJNVEl6TVRBME1qTXlNbG9YRFRNMk1USXlPREEwTXpNeU1sb3dSREZDCk1FQUdBMVVFQXd3NWNHVmhkQ0J0WlhOb0lHWXlObUl4T0dNNUxXTTNZV0l0TkRNNFpTMWlZV1F5TFdaa05XUmsKTjJWa05UaGxOeUF4TnprNE5qa3hOakF5TUNvd0JRWURLMlZ3QXlFQUNDWTlUR0FSazIvNXoveXE5a1VvcU1FRwpSSnZKdktodjhhK0c2S2NFYnI2alJUQkRNQTRHQTFVZER3RUIvd1FFQXdJQkJqQWRCZ05WSFE0RUZnUVUwLzVoClBDTm5CTEIvK2VhdWxpK3dSb3VERkdBd0VnWURWUjBUQVFIL0JBZ3dCZ0VCL3dJQkFEQUZCZ01yWlhBRFFRQlYKR3lXM0RPM1hjZjFpREZ2NzVXN3o2WWp5TE01K0NvdXVjbktMZnV2NjNvQjdZK1M3YUNFbjhVR254SG1FRFNBTgpPdmF4VHRiUzMzWkowSTRvTDRZRgotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==
    ca.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1GRUNBUUV3QlFZREsyVndCQ0lFSUozelVrVWQ1bHpud1BWTHlJc2NtbCtkRXArdEkyTEthQXNDQXhFK0h3VkIKZ1NFQUNDWTlUR0FSazIvNXoveXE5a1VvcU1FR1JKdkp2S2h2OGErRzZLY0VicjQ9Ci0tLS0tRU5EIFBSSVZBVEUgS0VZLS0tLS0K
    hub: CmIKIgog76CQSepIJuj8MyuxdbURrmJoERSLH7YOJKjvlHuXYEIQ6PT+0qw0GjMKIAleJzVAoX6KzUsAHX830bbrY18ApvrhmkPk0Z2YBlOFEg8xMjcuMC4wLjE6NTQyNTQwARKoAQpkCmIKIgog76CQSepIJuj8MyuxdbURrmJoERSLH7YOJKjvlHuXYEIQ6PT+0qw0GjMKIAleJzVAoX6KzUsAHX830bbrY18ApvrhmkPk0Z2YBlOFEg8xMjcuMC4wLjE6NTQyNTQwARJAh1t27KrkWaoywY8k5Al0pNq28nK0cgEUl2meOHU0LgB0yBFCNB7UBda5RNnO5mViP7vLp0AFGfHj5jJGCDkTDxqDAQo/CgZhdXJvcmESIAgmPUxgEZNv+c/8qvZFKKjBBkSbybyob/GvhuinBG6+GAEo6PT+0qw0MJq219kGOJqd3OgGEkAXhB4sZSNNUPwKzuQOz3BRrWpSR1nlI4rGZKyds6+kJMcgtvYwt7VunOAxcvMvAzatQc/rlw3HelQWU6LoIFoLIpYCCtEBCowBCiDvoJBJ6kgm6PwzK7F1tRGuYmgRFIsftg4kqO+Ue5dgQhIiCiAIJj1MYBGTb/nP/Kr2RSiowQZEm8m8qG/xr4bopwRuvhogCCY9TGARk2/5z/yq9kUoqMEGRJvJvKhv8a+G6KcEbr4gASog9U1jrAAOav79nQFEUpjqOTN9gg8y4Sqkvybx4y2+nd0SQNvMq9Cgq1pMlDx5iCqWsmGtEeuUjdz3eYPXzEw0VC5DJIL+utkv8JoQE/aW0mKTUZI+rPCty498zRfNAParMwYSQI/7mM0nsmAO9pi9ROnM2L3g1msbpiWy3Gf6dCBGn7WFDNH2MdFuMseVZS2Xas3gy4HOZsA0djnp5g/mh7p6vQsqIgogCCY9TGARk2/5z/yq9kUoqMEGRJvJvKhv8a+G6KcEbr4=
    invitation-name: cGVhdC1pbnZpdGF0aW9uLTViNmJlOGZhOWM=
  kind: Secret
  metadata:
    annotations:
      peat.mesh/federated: "true"
      peat.mesh/mesh: sites-vhrk2/coast
    creationTimestamp: "2026-12-31T04:33:22Z"
    labels:
      app.kubernetes.io/component: authority
      app.kubernetes.io/managed-by: peat-operator
      app.kubernetes.io/name: peat
      app.kubernetes.io/part-of: peat
      peat.mesh/mesh-uid: f26b18c9-c7ab-438e-bad2-fd5dd7ed58e7
    name: peat-authority-f26b18c9-c7ab-438e-bad2-fd5dd7ed58e7
    namespace: peat-system
    resourceVersion: "412"
    uid: b522452d-c3d0-4dbe-af2e-d1a3d3b3f578
  type: Opaque
- apiVersion: v1
  data:
    invitation: cGVhdC1pbnZpdGF0aW9uLTEuQ21JS0lnb2c3NkNRU2VwSUp1ajhNeXV4ZGJVUnJtSm9FUlNMSDdZT0pLanZsSHVYWUVJUTZQVC0wcXcwR2pNS0lBbGVKelZBb1g2S3pVc0FIWDgzMGJiclkxOEFwdnJobWtQazBaMllCbE9GRWc4eE1qY3VNQzR3TGpFNk5UUXlOVFF3QVJJR1lYVnliM0poR0FFaUlIYnFfN2V4enB5Rk10Q0hsRU02blNpbmFFMEFmaHRlamw4U0ppek5CcjdVUUpLcl9Oa0d6U0NaNWcu
  kind: Secret
  metadata:
    annotations:
      peat.mesh/mesh: sites-vhrk2/coast
    creationTimestamp: "2026-12-31T04:33:23Z"
    name: peat-invitation-5b6be8fa9c
    namespace: peat-system
    resourceVersion: "350"
    uid: 0458c740-7bee-4e4a-8153-a98b3672d7b1
  type: Opaque
kind: List
metadata:
  resourceVersion: ""
