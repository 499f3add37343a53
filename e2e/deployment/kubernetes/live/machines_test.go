//go:build integration

package live

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// silence outlasts the 540 s after which an attempt that stands still is ended, and the next report of its node.
const silence = 630 * time.Second

// testMachines uses the pools "full" and "aside", which have the chart's defaults. The evaluation needs more than ten
// minutes, so the other cases run meanwhile, on the three machines that it leaves.
func (r release) testMachines(t *testing.T) {
	options := "--auto-resume --partition=aside --output=evaluation.out"
	evaluation := r.submit(t, options, readScript(t, "evaluation.sh"))
	waitForFile(t, "evaluation.out", "the evaluation begins")
	end := time.After(silence)

	t.Run("a training outlasts a dead machine in a full pool", r.testDeadMachine)
	t.Run("a faulty machine gets no further job", r.testFaultyMachine)
	t.Run("a cordoned machine gets no further job", r.testCordon)
	t.Run("a silent evaluation is left alone", func(t *testing.T) {
		r.waitForOutput(t, "muster show job "+evaluation, "quiet")
		<-end
		t.Log(r.asAlice(t, "muster show job "+evaluation+"; cat evaluation.out"))
		touch(t, "evaluated")
		r.waitForOutput(t, "scontrol show job "+evaluation, "JobState=COMPLETED")
		r.waitForOutput(t, "scontrol show job "+evaluation, "Restarts=0")
	})
	r.asOperator(t, "scancel --user=alice; muster pools down --when-idle 'full-[1-2]' aside-1")
	r.waitUntilGone(t, "node")
}

func readScript(t *testing.T, name string) string {
	t.Helper()
	script, err := os.ReadFile(filepath.Join("testdata", name))
	fatal.On(t, err)
	return string(script)
}

// podsOf returns the pods that have the name of a node, whatever their state.
func (r release) podsOf(t *testing.T, node string) []corev1.Pod {
	t.Helper()
	return slices.DeleteFunc(r.pods(t, "node"), func(pod corev1.Pod) bool { return pod.Spec.Hostname != node })
}

// machineOf returns the machine of a node's only pod, once Muster names that machine too.
func (r release) machineOf(t *testing.T, node string) string {
	t.Helper()
	pods := r.podsOf(t, node)
	if len(pods) != 1 {
		t.Fatalf("%s has the pods %v", node, identify(pods))
	}
	name := pods[0].Spec.NodeName
	r.waitForOutput(t, "muster nodes show "+node+" | grep ^Machine", name)
	return name
}

// runOnFullPool runs a job on both nodes of the pool "full", and returns their machines.
func (r release) runOnFullPool(t *testing.T) []string {
	t.Helper()
	job := r.submit(t, "--partition=full --nodes=2", "#!/bin/sh\nsrun true")
	r.waitForOutput(t, "scontrol show job "+job, "JobState=COMPLETED")
	return []string{r.machineOf(t, "full-1"), r.machineOf(t, "full-2")}
}

// Two machines die in turn, which is more than the pool may replace in an hour for other faults.
func (r release) testDeadMachine(t *testing.T) {
	job := r.submit(t, "--auto-resume --partition=full --nodes=2 --output=training.out", readScript(t, "training.sh"))
	waitForFile(t, "training.out", "attempt 1 resumes from step 0", "step 10 loss")
	for i, node := range []string{"full-2", "full-1"} {
		dead := r.machines[r.machineOf(t, node)]
		dead.crash(t)
		crashed, attempt := time.Now(), fmt.Sprint("attempt ", i+2)
		waitForFile(t, "training.out", attempt+" resumes from step 5", attempt+" runs rank 0", attempt+" runs rank 1")
		t.Logf("the training ran again %v after the crash", time.Since(crashed).Round(time.Second))
		if r.machineOf(t, node) == dead.name {
			t.Errorf("%s is on the dead machine %s", node, dead.name)
		}
		dead.startKubelet()
		waitUntilUntainted(t, r.Cluster, dead.name)
	}
	touch(t, "trained")
	r.waitForOutput(t, "scontrol show job "+job, "JobState=COMPLETED")
}

func (r release) testFaultyMachine(t *testing.T) {
	faulty := r.runOnFullPool(t)[0]
	r.asOperator(t, "muster nodes drain full-1 --reason 'bad fan' && muster pools down --when-idle full-1")
	others := r.runOnFullPool(t)
	if slices.Contains(others, faulty) {
		t.Fatalf("a job has run on the drained machine %s", faulty)
	}
	t.Log(r.asAlice(t, "muster nodes show full-1; muster pools"))
	r.waitForOutput(t, "muster pools | grep ^"+faulty, "bad fan")
	r.waitForOutput(t, "muster doctor || true", "gets no pods: bad fan")

	// With a second drain, the faulty machine is the only free one.
	r.asOperator(t, "muster nodes drain full-1 --reason 'bad disk' && muster pools down --when-idle full-1")
	job := r.submit(t, "--partition=full --nodes=2", "#!/bin/sh\nsrun true")
	kubetest.Eventually(t, "the new pod finds no machine", func() error {
		isExcluded := func(c corev1.PodCondition) bool { return strings.Contains(c.Message, "node affinity") }
		if pods := r.podsOf(t, "full-1"); len(pods) != 1 || !slices.ContainsFunc(pods[0].Status.Conditions, isExcluded) {
			return fmt.Errorf("there are %v", identify(pods))
		}
		return nil
	})
	r.asOperator(t, "muster pools resume "+faulty)
	r.waitForOutput(t, "scontrol show job "+job, "JobState=COMPLETED")
	if now := r.machineOf(t, "full-1"); now != faulty {
		t.Errorf("full-1 is on %s, and only %s was resumed", now, faulty)
	}
	r.asOperator(t, "muster pools resume "+others[0])
}

func (r release) testCordon(t *testing.T) {
	cordoned := r.runOnFullPool(t)[0]
	job := r.submit(t, "--partition=full --nodelist=full-1 --output=busy.out",
		"#!/bin/sh\necho started; until [ -e uncordoned ]; do sleep 0.5; done")
	waitForFile(t, "busy.out", "started")
	r.Kubectl(t, "cordon", cordoned)
	r.waitForOutput(t, "muster nodes show full-1", "machine "+cordoned+" is cordoned")
	r.Kubectl(t, "uncordon", cordoned)
	r.waitForOutput(t, "sinfo -h -n full-1 -p full -o %T", "allocated")
	touch(t, "uncordoned")
	r.waitForOutput(t, "scontrol show job "+job, "JobState=COMPLETED")

	r.Kubectl(t, "cordon", cordoned)
	defer r.Kubectl(t, "uncordon", cordoned)
	r.waitForOutput(t, "muster nodes show full-1", "released from a cordoned")
	if slices.Contains(r.runOnFullPool(t), cordoned) {
		t.Errorf("a job has run on the cordoned machine %s", cordoned)
	}
}
