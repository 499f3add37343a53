package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/muster-hpc/muster/ops/pool/provider"
)

// parallelCalls bounds the calls of one Start or Stop in flight. Many more would mostly conflict over a ResourceQuota's counter.
const parallelCalls = 8

// Pool identifies the pods of a Provider.
type Pool struct {
	// ClusterID tells this Muster cluster from others in the namespace. It must be valid as the value of a label.
	ClusterID string
	// Name is the pool's name.
	Name string
	// PodTemplate names the PodTemplate. Its first container runs the node.
	PodTemplate string
}

// Provider creates and deletes the pods of one pool.
type Provider struct {
	pool      Pool
	client    *rest.RESTClient
	namespace string
}

var _ provider.Hoster = (*Provider)(nil)

// Start creates the pods that the gang lacks. No pod gets its token until all are admitted, so the pods of a refused gang
// cannot have joined, and Start deletes them at once.
func (p *Provider) Start(ctx context.Context, gang provider.Gang) error {
	pods, err := p.ensurePods(ctx, gang)
	if err != nil {
		return err
	}
	return callEach(len(pods), func(i int) error {
		return p.ensureSecret(ctx, pods[i], gang.Members[i].Token)
	})
}

// ensurePods returns the pod of each member.
func (p *Provider) ensurePods(ctx context.Context, gang provider.Gang) ([]*corev1.Pod, error) {
	var template corev1.PodTemplate
	err := p.client.Get().Namespace(p.namespace).Resource("podtemplates").Name(p.pool.PodTemplate).Do(ctx).Into(&template)
	if err != nil {
		return nil, explainTemplateError(p.namespace, p.pool.PodTemplate, err)
	}
	p.avoidHosts(ctx, &template.Template, gang)
	// Admission precedes the check for duplicates: with a full quota, creating a pod that exists is refused as over the quota.
	existing, err := p.listPods(ctx)
	if err != nil {
		return nil, err
	}
	pods := make([]*corev1.Pod, len(gang.Members))
	created := make([]*corev1.Pod, len(gang.Members))
	err = callEach(len(gang.Members), func(i int) (err error) {
		machine := provider.Machine{Name: gang.Members[i].Name, Request: gang.Request}
		if pod, exists := existing[machine]; exists {
			pods[i] = pod
			return nil
		}
		created[i], err = p.createPod(ctx, &template, machine)
		pods[i] = created[i]
		if apierrors.IsAlreadyExists(err) {
			pods[i], err = p.findPod(ctx, machine, err)
		}
		return err
	})
	if err != nil {
		created = slices.DeleteFunc(created, func(pod *corev1.Pod) bool { return pod == nil })
		_ = p.deletePods(ctx, created, nil) // Stop follows a failed Start, and is repeated until it succeeds
		return nil, err
	}
	return pods, nil
}

func (p *Provider) createPod(ctx context.Context, template *corev1.PodTemplate, machine provider.Machine) (*corev1.Pod, error) {
	var pod corev1.Pod
	err := p.client.Post().Namespace(p.namespace).Resource("pods").Body(p.pool.newPod(template, machine)).Do(ctx).Into(&pod)
	if err != nil {
		return nil, explain("creating the pod of node "+machine.Name, err)
	}
	return &pod, nil
}

// findPod returns the pod that a deposed leader created a moment ago. If the name is a stranger's, it returns the conflict.
func (p *Provider) findPod(ctx context.Context, machine provider.Machine, conflict error) (*corev1.Pod, error) {
	pods, err := p.listPods(ctx)
	if err != nil {
		return nil, err
	}
	pod, exists := pods[machine]
	if !exists {
		return nil, conflict
	}
	return pod, nil
}

func (p *Provider) ensureSecret(ctx context.Context, pod *corev1.Pod, token string) error {
	err := p.client.Post().Namespace(p.namespace).Resource("secrets").Body(p.pool.newSecret(pod, token)).Do(ctx).Error()
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return explain("creating the Secret of pod "+pod.Name, err)
	}
	return nil
}

// Stop deletes the pods of the machines, with their template's grace period.
func (p *Provider) Stop(ctx context.Context, machines []provider.Machine) error {
	isLive := func(pod *corev1.Pod) bool { return pod.DeletionTimestamp == nil }
	return p.deleteMachines(ctx, machines, isLive, nil)
}

// Remove deletes Terminating pods without their kubelet's word, as `kubectl delete --force` does. A new pod beside the
// old one would not do: the node's name would resolve to both.
func (p *Provider) Remove(ctx context.Context, machines []provider.Machine) error {
	isTerminating := func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil }
	return p.deleteMachines(ctx, machines, isTerminating, new(int64(0)))
}

func (p *Provider) deleteMachines(ctx context.Context, machines []provider.Machine, isChosen func(*corev1.Pod) bool, graceS *int64) error {
	existing, err := p.listPods(ctx)
	if err != nil {
		return err
	}
	var pods []*corev1.Pod
	for _, machine := range machines {
		if pod, exists := existing[machine]; exists && isChosen(pod) {
			pods = append(pods, pod)
		}
	}
	return p.deletePods(ctx, pods, graceS)
}

// deletePods tries every pod, so that one that cannot be deleted does not keep the others alive. It returns the first error.
// A nil grace period means the pod's own.
func (p *Provider) deletePods(ctx context.Context, pods []*corev1.Pod, graceSeconds *int64) error {
	var calls errgroup.Group
	calls.SetLimit(parallelCalls)
	for _, pod := range pods {
		calls.Go(func() error { return p.deletePod(ctx, pod, graceSeconds) })
	}
	return calls.Wait()
}

func (p *Provider) deletePod(ctx context.Context, pod *corev1.Pod, graceSeconds *int64) error {
	options := metav1.NewPreconditionDeleteOptions(string(pod.UID))
	options.GracePeriodSeconds = graceSeconds
	err := p.client.Delete().Namespace(p.namespace).Resource("pods").Name(pod.Name).Body(options).Do(ctx).Error()
	// A conflict means that the name belongs to another pod by now.
	if err == nil || apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	return explain("deleting pod "+pod.Name, err)
}

// List returns the status of each pod of the pool.
func (p *Provider) List(ctx context.Context) ([]provider.Status, error) {
	pods, err := p.listPods(ctx)
	if err != nil {
		return nil, err
	}
	statuses := make([]provider.Status, 0, len(pods))
	for machine, pod := range pods {
		status := provider.Status{
			Machine: machine, Host: pod.Spec.NodeName, IsHostSilent: isHostSilent(pod), DrainedHosts: pod.Annotations[drainedKey],
		}
		status.Phase, status.Message = diagnosePod(pod)
		if pod.DeletionTimestamp != nil { // It includes the grace period.
			status.StopDeadline = pod.DeletionTimestamp.Time
		}
		statuses = append(statuses, status)
	}
	return statuses, nil
}

// listPods names no resource version, so the answer includes every pod that was created before the call.
func (p *Provider) listPods(ctx context.Context) (map[provider.Machine]*corev1.Pod, error) {
	var list corev1.PodList
	selector := fmt.Sprintf("%s=%s,%s=%s", clusterLabel, p.pool.ClusterID, poolLabel, p.pool.Name)
	err := p.client.Get().Namespace(p.namespace).Resource("pods").Param("labelSelector", selector).Do(ctx).Into(&list)
	if err != nil {
		return nil, explain("listing pods", err)
	}
	pods := make(map[provider.Machine]*corev1.Pod, len(list.Items))
	for i := range list.Items {
		if machine, ours := p.pool.identifyPod(&list.Items[i]); ours {
			pods[machine] = &list.Items[i]
		}
	}
	return pods, nil
}

// callEach runs call for each index below count until one fails. It does not cancel calls in flight, whose outcome would then be unknown.
func callEach(count int, call func(i int) error) error {
	var calls errgroup.Group
	var failed atomic.Bool
	calls.SetLimit(parallelCalls)
	for i := 0; i < count && !failed.Load(); i++ {
		calls.Go(func() error {
			err := call(i)
			if err != nil {
				failed.Store(true)
			}
			return err
		})
	}
	return calls.Wait()
}
