package kubernetes

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestAPodThatIsMerelyUnreadyHasNoSilentHost(t *testing.T) {
	const yes, no = corev1.ConditionTrue, corev1.ConditionFalse
	for _, c := range []struct {
		ready, containersReady corev1.ConditionStatus
		reason                 string
		want                   bool
	}{{yes, yes, "", false}, {no, no, "ContainersNotReady", false}, {no, yes, "ReadinessGatesNotReady", false}, {no, yes, "", true}} {
		pod := &corev1.Pod{Status: corev1.PodStatus{Conditions: []corev1.PodCondition{
			{Type: corev1.PodReady, Status: c.ready, Reason: c.reason}, {Type: corev1.ContainersReady, Status: c.containersReady},
		}}}
		if got := isHostSilent(pod); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
