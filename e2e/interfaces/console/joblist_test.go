//go:build integration

package console

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// writeArchivingConfig returns the file of a configuration under which jobs are archived a second after their end.
func writeArchivingConfig(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "cluster.json")
	const config = `{"cluster_name":"dev","partitions":[{"name":"main","nodes":"ALL","is_default":true}],"settings":{"archive_after_s":1}}`
	if err := os.WriteFile(path, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// waitArchived calls endJobs, and waits until that many records have left the state.
func waitArchived(t *testing.T, c *cluster.Cluster, records int, endJobs func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), cluster.Slack(patience))
	defer cancel()
	watch, err := c.Client().Jobs().WatchJobs(ctx, &apiv1.WatchJobsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()
	if _, err := watch.Receive(); err != nil {
		t.Fatal(err)
	}
	endJobs()
	for removed := 0; removed < records; {
		changes, err := watch.Receive()
		if err != nil {
			t.Fatalf("%d of %d records have left the state: %v", removed, records, err)
		}
		removed += len(changes.Removed)
	}
}

// archiveJobs runs a failing job and an array of which one element fails, until all have left the state. It returns the array's id.
func archiveJobs(t *testing.T, c *cluster.Cluster) (array string) {
	t.Helper()
	waitArchived(t, c, 4, func() {
		c.Must(c.Dir, "sbatch", "--job-name", "crashed", "--wrap", "exit 3")
		array = c.Must(c.Dir, "sbatch", "--parsable", "--job-name", "sweep", "--array", "1-3", "--wrap", "echo element $SLURM_ARRAY_TASK_ID; test $SLURM_ARRAY_TASK_ID != 2")
	})
	return array
}

// waitColumn waits until the cells that match have exactly these texts.
func (b *browser) waitColumn(selector string, texts ...string) {
	b.t.Helper()
	b.waitFor(visibleText(selector) + " === " + strconv.Quote(strings.Join(texts, "\n")))
}

func TestTheJobListKeepsItsViewInTheAddress(t *testing.T) {
	c := startCluster(t, "--controllers", "1", "--nodes", "1", "--config", writeArchivingConfig(t))
	array := archiveJobs(t, c)
	b := openBrowser(t)
	b.logIn(loginLink(c))
	b.open("/jobs")
	b.waitText(".empty", "No active jobs")

	// New jobs appear by themselves, and a name stays text.
	const markup = `<img src=x onerror=alert(1)><b>bold</b>`
	b.markDocument()
	for i := range 52 {
		c.Must(c.Dir, "sbatch", "--hold", "--job-name", fmt.Sprintf("train-%02d", i), "--wrap", "true")
	}
	c.Must(c.Dir, "sbatch", "--hold", "--job-name", markup, "--wrap", "true")
	b.waitText(".job-name", markup)
	b.requireNoReload()
	if evaluate[bool](b, `document.querySelector("main img, main b") !== null`) {
		b.fail("a job's name became markup")
	}

	// Filter, sort and page, then go back.
	b.fill(`input[name="name"]`, "TRAIN\r")
	b.waitText(".pager", "1–50 of 52 rows")
	b.click(`th a[href*="sort=name"]`)
	b.waitText(`th[aria-sort="ascending"]`, "Name")
	b.click("#next-page")
	b.waitColumn(".job-name", "train-50", "train-51")
	if query := evaluate[string](b, "location.search"); query != "?name=TRAIN&page=2&sort=name" {
		b.fail("the address has the query %s", query)
	}
	evaluate[bool](b, "setTimeout(() => history.back()), true")
	b.waitText(".pager", "1–50 of 52 rows")
	b.waitColumn("tbody tr:first-child .job-name", "train-00")

	// Archived jobs are listed, and an array opens into its elements.
	b.open("/jobs")
	b.click(`.tabs a[href*="state=failed"]`)
	b.waitText(".job-state", "exit code 3")
	b.open("/jobs?state=all&name=sweep")
	b.waitColumn(".job-array .marked", "2 completed", "1 failed")
	b.click(".job-id a")
	b.waitColumn(".job-id", array+"_1", array+"_2", array+"_3")
	b.waitColumn("tbody .badge", "Completed", "Failed", "Completed")
	b.screenshot("jobs-array")

	// An archived element has its page and its output.
	b.open("/jobs/" + array + "_2")
	b.waitText("#job-state", "Failed")
	b.waitText("main .notice", "Failed with exit code 1")
	b.waitText(".job-log", "element 2")
	b.screenshot("job-failed")

	b.open("/jobs?sort=size")
	b.waitText("main", `sort cannot be "size"`)
}
