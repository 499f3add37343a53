package document

import "testing"

func TestDocumentsAreConvertedToEachVersion(t *testing.T) {
	const job = `{"jobs":[{"job_id":7,"priority_by_partition":[],"required_switches":2,"standard_output":"/o"}]}`
	for _, c := range []struct{ version, api, text, want string }{
		{"v0.0.42", "slurm", job, job},
		{"v0.0.41", "slurm", job, `{"jobs":[{"job_id":7,"minimum_switches":2,"standard_output":"/o"}]}`},
		{"v0.0.43", "slurm", `{"jobs":[{"standard_output":"/o"}]}`, `{"jobs":[{"standard_output":"/o","stdout_expanded":"/o"}]}`},
		{"v0.0.44", "slurm", `{"jobs":[{"job_id":7,"standard_error":"/e"}]}`, `{"jobs":[{"job_id":7,"standard_error":"/e","stderr_expanded":"/e",` +
			`"step_id":{"sluid":"","job_id":{"set":true,"infinite":false,"number":7},"step_het_component":` + unsetNumber + `,"step_id":"entire"}}]}`},
		{"v0.0.44", "slurm", `{"jobs":[]}`, `{"jobs":[]}`},
		{"v0.0.44", "slurmdb", `{"jobs":[{"steps":[{"time":{}}]}]}`, `{"jobs":[{"steps":[{"time":{"limit":` + unsetNumber + `}}]}]}`},
		{"v0.0.41", "slurmdb", `{"jobs":[{"qos":"a","qosreq":"a"}]}`, `{"jobs":[{"qos":"a"}]}`},
		{"v0.0.41", "slurm", `{"job_id":7,"step_id":"batch","job_submit_user_msg":""}`,
			`{"job_id":7,"job_submit_user_msg":"","result":{"job_id":7,"step_id":"batch","job_submit_user_msg":""},"step_id":"batch"}`},
		{"v0.0.41", "slurm", `{"shares":{"shares":[{"fairshare":{"factor":{"set":true,"number":0.5},"level":{"set":false,"number":0}}}]}}`,
			`{"shares":{"shares":[{"fairshare":{"factor":0.5}}]}}`},
	} {
		if got, err := Convert([]byte(c.text), c.version, c.api); err != nil || string(got) != c.want {
			t.Errorf("%s of %s: %v\n got %s\nwant %s", c.version, c.text, err, got, c.want)
		}
	}
}
