package sshare

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// tresAmount is CPU or GPU time, in the unit that its holder names.
type tresAmount struct {
	name   string
	amount uint64
}

// association is an account, or a user in one.
type association struct{ account, user string }

// needsMinutes reports whether a list of fields may show GrpTRESMins or TRESRunMins. Other listings spare the calls.
func needsMinutes(fields string) bool {
	return slices.ContainsFunc(strings.Split(strings.ToLower(fields), ","), func(item string) bool {
		name, _, _ := strings.Cut(strings.TrimSpace(item), "%")
		return name == "all" || strings.HasPrefix("grptresmins", name) || strings.HasPrefix("tresrunmins", name)
	})
}

// addMinutes fills in each row's limit of minutes, and the time that its running jobs have left.
func addMinutes(ctx context.Context, cluster session.Cluster, rows []*row, shares []*apiv1.Share) error {
	accounts, err := cluster.Accounts().ListAccounts(ctx, &apiv1.ListAccountsRequest{})
	if err != nil {
		return err
	}
	limits := map[association]*apiv1.Limits{}
	for _, account := range accounts.GetAccounts() {
		limits[association{account: account.GetName()}] = account.GetLimits()
		for _, member := range account.GetUsers() {
			limits[association{account.GetName(), member.GetUser()}] = member.GetLimits()
		}
	}
	running := &apiv1.JobFilter{States: []apiv1.JobState{apiv1.JobState_JOB_STATE_RUNNING}}
	listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: running, Brief: true})
	if err != nil {
		return err
	}
	cpuS, gpuS := sumTimeLeft(listing, shares)
	for _, r := range rows {
		key := association{r.Account, r.User}
		r.runSeconds = []tresAmount{{"cpu", cpuS[key]}, {"gres/gpu", gpuS[key]}}
		if limit := limits[key]; limit != nil && limit.CpuMinutes != nil {
			r.limitMinutes = append(r.limitMinutes, tresAmount{"cpu", *limit.CpuMinutes})
		}
		if limit := limits[key]; limit != nil && limit.GpuMinutes != nil {
			r.limitMinutes = append(r.limitMinutes, tresAmount{"gres/gpu", *limit.GpuMinutes})
		}
	}
	return nil
}

// sumTimeLeft adds the device seconds that each job with a time limit has left to its user and to every account above.
func sumTimeLeft(listing *fetch.Listing, shares []*apiv1.Share) (cpuS, gpuS map[association]uint64) {
	parents := map[string]string{}
	for _, share := range shares {
		if share.User == "" {
			parents[share.Account] = share.Parent
		}
	}
	cpuS, gpuS = map[association]uint64{}, map[association]uint64{}
	view := &record.View{Now: listing.Now}
	for _, job := range listing.Jobs {
		r := &record.Row{Job: job, View: view}
		limit, isLimited := r.LimitSeconds()
		if !isLimited {
			continue
		}
		left := uint64(max(0, limit-r.Used()))
		add := func(key association) {
			cpuS[key] += left * uint64(job.GetStatus().GetNumCpus())
			gpuS[key] += left * uint64(job.GetStatus().GetNumGpus())
		}
		account := cmp.Or(job.GetSpec().GetAccount(), "root")
		add(association{account, job.GetOwner().GetUser()})
		for ; account != ""; account = parents[account] {
			add(association{account: account})
		}
	}
	return cpuS, gpuS
}

// formatAmounts writes "cpu=5,gres/gpu=2", with each amount divided by unit.
func formatAmounts(amounts []tresAmount, unit uint64) string {
	items := make([]string, len(amounts))
	for i, a := range amounts {
		items[i] = fmt.Sprintf("%s=%d", a.name, a.amount/unit)
	}
	return strings.Join(items, ",")
}

func amountObjects(amounts []tresAmount) []document.Object {
	objects := make([]document.Object, len(amounts))
	for i, a := range amounts {
		objects[i] = document.Object{{Key: "name", Value: a.name}, {Key: "value", Value: document.Number(a.amount)}}
	}
	return objects
}
