package ageing

import (
	"crypto/sha256"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const users, accounts = 40, 8

func accountOf(uid uint32) string { return fmt.Sprint("team", uid%accounts) }

func userNumbered(i int) *apiv1.Principal {
	return &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: uint32(1000 + i), Gid: 1000, Name: fmt.Sprint("user", i)}
}

func (w *world) anyUser() *apiv1.Principal { return userNumbered(w.rng.IntN(users)) }

// startUsers starts a workload of about 5,000 jobs a day.
func (w *world) startUsers() {
	request := &apiv1.ChangeAccountsRequest{}
	for first := range accounts {
		account := &apiv1.Account{Name: accountOf(userNumbered(first).Uid)}
		for i := first; i < users; i += accounts {
			account.Users = append(account.Users, &apiv1.Membership{User: userNumbered(i).Name})
		}
		request.Accounts = append(request.Accounts, account)
	}
	w.request(root, &logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: request}}}, nil)

	w.every(tick, w.submitPipeline)
	w.every(10*time.Minute, w.submitAndCancel)
	w.every(20*time.Minute, func() { w.submit(w.anyUser(), gpuJob("gpu", 2+w.rng.Uint32N(3), 4*time.Hour), nil) })
	w.every(5*time.Hour, func() { w.submit(w.anyUser(), gpuJob("urgent", 12, time.Hour), nil) })
	w.every(30*time.Minute, func() { w.submitArray("cpu", 64) })
	w.every(3*time.Hour, func() { w.submitArray("cloud", 32) })
	w.every(4*time.Hour, w.reserve)
	w.every(30*time.Minute, w.createToken)
}

// request proposes a user's command with a request id, as a server does.
func (w *world) request(who *apiv1.Principal, command *logv1.Command, then func(*logv1.Result)) {
	millis := w.now().UnixMilli()
	command.PayloadSha256 = w.uniqueHash()
	command.RequestId = fmt.Sprintf("%08x-%04x-7000-8000-%012x", millis>>16, millis&0xffff, w.serial) // a UUIDv7 of the virtual time
	w.propose(who, command, then)
}

func cpuJob(partition string) *apiv1.JobSpec {
	return &apiv1.JobSpec{Partitions: []string{partition}, TimeLimitS: 600, Resources: &apiv1.ResourceRequest{Ntasks: 2}}
}

func gpuJob(partition string, nodes uint32, limit time.Duration) *apiv1.JobSpec {
	return &apiv1.JobSpec{
		Partitions: []string{partition}, TimeLimitS: uint32(limit.Seconds()), Requeue: true, AutomaticRecovery: true,
		Resources: &apiv1.ResourceRequest{NodesMin: nodes, GpusPerNode: 8},
	}
}

// submit submits a job with a name, a script and an idempotency key of its own. One submission in fifty is repeated a day later.
func (w *world) submit(who *apiv1.Principal, spec *apiv1.JobSpec, then func(id uint32)) {
	spec.Name = w.uniqueName("job")
	script := []byte("#!/bin/sh\necho " + spec.Name + "\n")
	sum := sha256.Sum256(script)
	spec.Kind, spec.WorkDir, spec.Account, spec.ScriptBlob = apiv1.JobKind_JOB_KIND_BATCH, "/", accountOf(who.Uid), fmt.Sprintf("%x", sum)
	send := func(answered func(*apiv1.SubmitResult)) {
		command := &logv1.Command{Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{
			Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{{Sha256: spec.ScriptBlob, Data: script}},
			Keys: []*logv1.SubmissionKey{{Key: spec.Name, WorkSha256: sum[:], RequestHash: w.rng.Uint64()}},
		}}}
		w.request(who, command, func(result *logv1.Result) {
			w.requireAccepted(command, result)
			if refusal := result.Submitted[0].Refusal; refusal != nil {
				w.t.Fatalf("after %v a job was refused: %v\n%v", w.elapsed, refusal, spec)
			}
			answered(result.Submitted[0])
		})
	}
	send(func(first *apiv1.SubmitResult) {
		if then != nil {
			then(first.JobId)
		}
		if w.rng.IntN(50) != 0 {
			return
		}
		w.after(day, func() {
			send(func(second *apiv1.SubmitResult) {
				if !second.Repeated || second.JobId != first.JobId {
					w.t.Fatalf("the key of job %d was answered with %v a day later", first.JobId, second)
				}
				w.events[eventRepeated]++
			})
		})
	})
}

// submitPipeline submits a job, and another that needs its success.
func (w *world) submitPipeline() {
	who := w.anyUser()
	w.submit(who, cpuJob("cpu"), func(id uint32) {
		next := cpuJob("cpu")
		next.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: id}}
		next.KillOnInvalidDependency = true
		w.submit(who, next, nil)
	})
}

func (w *world) submitArray(partition string, elements int) {
	spec := cpuJob(partition)
	spec.Array = fmt.Sprint("1-", elements)
	w.submit(w.anyUser(), spec, nil)
}

// submitAndCancel leaves an audit record.
func (w *world) submitAndCancel() {
	who := w.anyUser()
	w.submit(who, cpuJob("cpu"), func(id uint32) {
		w.after(tick, func() {
			w.request(who, &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}}, mayBeRefused)
		})
	})
}

// reserve reserves two nodes for a user, who runs a job there. The reservation is left to expire.
func (w *world) reserve() {
	const lead = time.Hour
	who, start := w.anyUser(), w.now().Add(lead)
	reservation := &apiv1.Reservation{
		Name: w.uniqueName("course"), NodeList: "cpu[1-2]", Users: []string{who.Name},
		StartTime: timestamppb.New(start), EndTime: timestamppb.New(start.Add(2 * time.Hour)),
	}
	w.request(root, &logv1.Command{Op: &logv1.Command_ChangeReservation{ChangeReservation: &logv1.ChangeReservation{
		Request: &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: reservation}},
	}}}, func(result *logv1.Result) {
		if result.Refusal != nil { // One of the nodes has crashed.
			w.events["reservations refused with "+result.Refusal.Reason]++
			return
		}
		spec := cpuJob("cpu")
		spec.Reservation = reservation.Name
		w.submit(who, spec, nil)
	})
}

// createToken creates a service token that is left to expire after a day.
func (w *world) createToken() {
	who := w.anyUser()
	w.request(who, &logv1.Command{Op: &logv1.Command_ChangeTokens{ChangeTokens: &logv1.ChangeTokens{
		Uid: who.Uid, Gid: who.Gid,
		Change: &logv1.ChangeTokens_Create{Create: &apiv1.CreateTokenRequest{SecretSha256: w.uniqueHash(), User: who.Name, LifetimeS: uint32(day.Seconds())}},
	}}}, nil)
}
