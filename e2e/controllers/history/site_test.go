package history

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// patience bounds a wait; no test measures time.
const patience = 2 * time.Minute

// site is a cluster of three controllers and one node.
type site struct {
	*cluster.Cluster
	t   *testing.T
	api *client.Client
}

func newSite(t *testing.T) *site {
	c := cluster.Up(t, "--nodes", "1")
	s := &site{Cluster: c, t: t, api: c.Client()}
	s.configure(&apiv1.Settings{ArchiveAfterS: 1})
	return s
}

// part runs a subtest on the same cluster.
func (s *site) part(name string, test func(*site)) {
	s.t.Run(name, func(t *testing.T) { test(&site{Cluster: s.For(t), t: t, api: s.api}) })
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) expect(got, want string) {
	s.t.Helper()
	if got != want {
		s.t.Errorf("got %q, want %q", got, want)
	}
}

func (s *site) describe() *apiv1.GetClusterResponse {
	s.t.Helper()
	answer, err := s.api.Cluster().GetCluster(s.t.Context(), &apiv1.GetClusterRequest{})
	s.check(err)
	return answer
}

func (s *site) configure(settings *apiv1.Settings) {
	s.t.Helper()
	configuration := s.describe().Configuration
	proto.Merge(configuration, &apiv1.Configuration{Settings: settings})
	_, err := s.api.Cluster().Configure(s.t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration})
	s.check(err)
}

// finishedInState counts the finished jobs that the replicated state has.
func (s *site) finishedInState() int {
	count := 0
	for state, n := range s.describe().JobsByState {
		if !slices.Contains([]string{"PENDING", "CONFIGURING", "RUNNING"}, state) {
			count += int(n)
		}
	}
	return count
}

func (s *site) awaitArchived() {
	s.t.Helper()
	s.Eventually(patience, "all finished jobs have left the state", func() bool { return s.finishedInState() == 0 })
}

func (s *site) sbatch(args ...string) string {
	s.t.Helper()
	return s.Must(s.Dir, "sbatch", append([]string{"--parsable", "--mem=1M"}, args...)...)
}

// run submits a job and waits for its end.
func (s *site) run(args ...string) string {
	s.t.Helper()
	id := s.sbatch(args...)
	s.Eventually(patience, "job "+id+" has ended", func() bool { return s.Must(s.Dir, "squeue", "-h", "-j", id) == "" })
	return id
}

func (s *site) number(id string) uint32 {
	n, err := strconv.ParseUint(id, 10, 32)
	s.check(err)
	return uint32(n)
}

func (s *site) read(name string) string {
	data, err := os.ReadFile(filepath.Join(s.Dir, name))
	s.check(err)
	return strings.TrimSpace(string(data))
}

// cancelMany makes finished jobs quickly, each with a script of its own, and returns their ids.
func (s *site) cancelMany(name string, count int) []uint32 {
	s.t.Helper()
	var ids []uint32
	for len(ids) < count {
		request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID()}
		for i := range min(500, count-len(ids)) {
			request.Jobs = append(request.Jobs, &apiv1.JobSubmission{
				Spec:   &apiv1.JobSpec{Name: name, Kind: apiv1.JobKind_JOB_KIND_BATCH, WorkDir: s.Dir, Hold: true},
				Script: []byte("#!/bin/sh\n# " + name + strconv.Itoa(len(ids)+i) + "\n"),
			})
		}
		answer, err := s.api.Jobs().SubmitJobs(s.t.Context(), request)
		s.check(err)
		for _, result := range answer.Results {
			ids = append(ids, result.JobId)
		}
	}
	s.Must(s.Dir, "scancel", "--name", name)
	return ids
}

// list returns the ids of the jobs of a name, page by page.
func (s *site) list(api *client.Client, name string, pageSize uint32) []uint32 {
	s.t.Helper()
	var ids []uint32
	request := &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Names: []string{name}}, Brief: true, Page: &apiv1.Page{Size: pageSize}}
	for {
		page, err := api.Jobs().ListJobs(s.t.Context(), request)
		s.check(err)
		if len(page.Jobs) > int(pageSize) {
			s.t.Fatalf("a page of at most %d jobs has %d", pageSize, len(page.Jobs))
		}
		for _, job := range page.Jobs {
			ids = append(ids, job.Id)
		}
		if page.NextToken == "" {
			return ids
		}
		request.Page.Token = page.NextToken
	}
}

func (s *site) expectListed(api *client.Client, name string, want []uint32) {
	s.t.Helper()
	if got := s.list(api, name, 1500); !slices.Equal(got, want) {
		s.t.Fatalf("%d jobs are listed, %d of them different; want each of %d once", len(got), len(slices.Compact(got)), len(want))
	}
}

// expectEverywhere asks each controller by itself for the jobs, and for the script of the last one.
func (s *site) expectEverywhere(name string, want []uint32, controllers ...string) {
	s.t.Helper()
	for _, controller := range controllers {
		api := s.Direct(s.Process(controller).Address)
		s.expectListed(api, name, want)
		last, err := api.Jobs().GetJob(s.t.Context(), &apiv1.GetJobRequest{JobId: want[len(want)-1]})
		s.check(err)
		script, err := api.Cluster().GetBlob(s.t.Context(), &apiv1.GetBlobRequest{JobId: last.Job.Id, Sha256: last.Job.Spec.ScriptBlob})
		s.check(err)
		s.expect(string(script.Data), "#!/bin/sh\n# "+name+strconv.Itoa(len(want)-1)+"\n")
	}
}

func (s *site) historyDir(controller string) string {
	return filepath.Join(s.Dir, controller, "history")
}

var controllers = []string{"c1", "c2", "c3"}
