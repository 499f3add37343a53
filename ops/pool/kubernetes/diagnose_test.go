package kubernetes

import (
	"encoding/json"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/muster-hpc/muster/ops/pool/provider"
)

// e2e/deployment/kubernetes has the statuses that the API server and the scheduler write; these are the kubelet's.
func TestKubeletStatusesBecomeReasons(t *testing.T) {
	waiting := func(reason string) string {
		return `{"phase": "Pending", "containerStatuses": [{"name": "node", "image": "i:1",
			"state": {"waiting": {"reason": "` + reason + `", "message": "why"}}}]}`
	}
	for _, c := range []struct {
		status  string
		phase   provider.Phase
		message string
	}{
		{`{"phase": "Running", "containerStatuses": [{"name": "node", "state": {"running": {}}}]}`, provider.Active, ""},
		{`{"phase": "Running", "containerStatuses": [{"name": "sidecar", "state": {"terminated": {"exitCode": 1}}}]}`, provider.Active, ""},
		{waiting("ContainerCreating"), provider.Active, "pod p is still pending; see `kubectl describe pod p`"},
		{waiting("ImagePullBackOff"), provider.Active, "pod p cannot pull image i:1: why"},
		{waiting("CreateContainerConfigError"), provider.Active, "pod p cannot start container node (CreateContainerConfigError): why"},
		{waiting("InvalidImageName"), provider.Failed, "pod p cannot use image i:1: why"},
		{`{"phase": "Running", "containerStatuses": [{"name": "node",
			"state": {"terminated": {"exitCode": 1, "reason": "Error", "message": "starting\nthe token has expired\n"}}}]}`,
			provider.Failed, "pod p failed: container node exited with status 1 (Error): the token has expired"},
		{`{"phase": "Failed", "initContainerStatuses": [{"name": "homes", "state": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}}]}`,
			provider.Failed, "pod p failed: container homes exited with status 137 (OOMKilled)"},
		{`{"phase": "Failed", "reason": "Evicted", "message": "The node was low on resource: memory. ",
			"containerStatuses": [{"name": "node", "state": {"terminated": {"exitCode": 137}}}]}`,
			provider.Failed, "pod p failed (Evicted): The node was low on resource: memory."},
		{`{"phase": "Succeeded"}`, provider.Failed, "pod p has ended"},
	} {
		pod := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p"}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "node"}}}}
		if err := json.Unmarshal([]byte(c.status), &pod.Status); err != nil {
			t.Fatal(err)
		}
		if phase, message := diagnosePod(&pod); phase != c.phase || message != c.message {
			t.Errorf("%s\ngot  %d %q\nwant %d %q", c.status, phase, message, c.phase, c.message)
		}
	}
}

func TestOutsideAPodTheErrorSaysSo(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	if _, err := New(Pool{}); err == nil || !strings.Contains(err.Error(), "does not run in a Kubernetes pod") {
		t.Errorf("got %v", err)
	}
}
