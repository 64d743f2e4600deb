"""`make test-kubernetes`: runs deploy/kubernetes/ with the commands of docs/otp/kubernetes.md.

MODULES.
image          builds the shop's image, and adds witnesses to it
control_plane  the API server, the controllers, the scheduler and CoreDNS
guide          types the page's commands
standin, pod   stand in for kubelets and kube-proxy, with namespaces
witnesses      calls singletons that record their starts
figures        computes pauses and rates
scenario       part one: three pods under the stand-in, through rollouts and failures
guest          a real kubelet in QEMU
real_kubelet   part two: both examples in that guest
"""
