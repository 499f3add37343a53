package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/muster-hpc/muster/ops/pool/provider"
)

// drainedKey is an annotation with the drained machines that a pod was kept away from, separated by commas.
const drainedKey = "muster-hpc.github.io/drained-machines"

// ListCordoned returns the Nodes that `kubectl cordon` has closed. The answer may come from the API server's cache.
func (p *Provider) ListCordoned(ctx context.Context) ([]string, error) {
	var list corev1.NodeList
	err := p.client.Get().Resource("nodes").Param("fieldSelector", "spec.unschedulable=true").Param("resourceVersion", "0").
		Do(ctx).Into(&list)
	if apierrors.IsForbidden(err) {
		return nil, fmt.Errorf("listing Nodes is %w, so jobs still start in the pods of a cordoned machine", provider.ErrForbidden)
	}
	if err != nil {
		return nil, explain("listing Nodes", err)
	}
	names := make([]string, len(list.Items))
	for i := range list.Items {
		names[i] = list.Items[i].Name
	}
	return names, nil
}

// avoidHosts changes a template so that its pods keep away from the gang's drained and doubted machines.
func (p *Provider) avoidHosts(ctx context.Context, template *corev1.PodTemplateSpec, gang provider.Gang) {
	excluded := gang.DrainedHosts
	if len(excluded) > 0 {
		metav1.SetMetaDataAnnotation(&template.ObjectMeta, drainedKey, strings.Join(excluded, ","))
	}
	if slices.ContainsFunc(template.Spec.Tolerations, toleratesCordon) {
		// Such a pod could be put on a cordoned machine and released for that, again and again. Without the list it
		// is not released either.
		cordoned, _ := p.ListCordoned(ctx)
		excluded = slices.Concat(excluded, cordoned)
	}
	addNodeAffinity(&template.Spec, excluded, gang.DoubtedHosts)
}

func toleratesCordon(t corev1.Toleration) bool {
	hasKey := t.Key == "" || t.Key == corev1.TaintNodeUnschedulable
	return hasKey && (t.Effect == "" || t.Effect == corev1.TaintEffectNoSchedule)
}

// addNodeAffinity narrows the affinity that a pod has already.
func addNodeAffinity(spec *corev1.PodSpec, excluded, doubted []string) {
	if len(excluded)+len(doubted) == 0 {
		return
	}
	if spec.Affinity == nil {
		spec.Affinity = &corev1.Affinity{}
	}
	if spec.Affinity.NodeAffinity == nil {
		spec.Affinity.NodeAffinity = &corev1.NodeAffinity{}
	}
	affinity := spec.Affinity.NodeAffinity
	if len(doubted) > 0 {
		const highestWeight = 100
		affinity.PreferredDuringSchedulingIgnoredDuringExecution = append(affinity.PreferredDuringSchedulingIgnoredDuringExecution,
			corev1.PreferredSchedulingTerm{Weight: highestWeight, Preference: corev1.NodeSelectorTerm{MatchFields: noneOf(doubted)}})
	}
	if len(excluded) == 0 {
		return
	}
	if affinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		affinity.RequiredDuringSchedulingIgnoredDuringExecution = &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{}}}
	}
	// The terms are alternatives, so each of them must exclude the machines.
	terms := affinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
	for i := range terms {
		terms[i].MatchFields = append(terms[i].MatchFields, noneOf(excluded)...)
	}
}

// noneOf selects by the Node's name, which its host name label need not equal. Such a requirement takes only one value.
func noneOf(nodes []string) []corev1.NodeSelectorRequirement {
	var requirements []corev1.NodeSelectorRequirement
	for _, node := range nodes {
		requirements = append(requirements,
			corev1.NodeSelectorRequirement{Key: metav1.ObjectNameField, Operator: corev1.NodeSelectorOpNotIn, Values: []string{node}})
	}
	return requirements
}

// isHostSilent reports whether Kubernetes has given a pod's Node up as not ready, which needs no right to read Nodes.
// It then changes only the condition Ready of the pods there. A kubelet changes ContainersReady with it.
func isHostSilent(pod *corev1.Pod) bool {
	ready, isUnready := findCondition(pod, corev1.PodReady, corev1.ConditionFalse)
	_, areContainersReady := findCondition(pod, corev1.ContainersReady, corev1.ConditionTrue)
	return isUnready && areContainersReady && ready.Reason != "ReadinessGatesNotReady"
}
