package rest

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/ops/version"
)

func get(path string) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	(&Server{}).newHandler().ServeHTTP(response, httptest.NewRequest("GET", path, nil))
	return response
}

func TestTheSpecificationListsTheRoutes(t *testing.T) {
	var got specification
	if err := json.Unmarshal(get("/openapi/v3").Body.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	job := got.Paths["/slurm/v0.0.42/job/{name}"]
	if got.Info.Version != "Slurm-"+version.Slurm || len(job) != 2 || job["delete"].Parameters == nil || job["get"].Responses == nil {
		t.Errorf("got version %q and operations %v", got.Info.Version, job)
	}
}

func TestAnUnknownPathNamesTheVersions(t *testing.T) {
	for _, path := range []string{"/", "/slurm/v0.0.39/ping", "/slurmdb/v0.0.42/wckeys"} {
		response := get(path)
		var got struct{ Errors []slurmError }
		err := json.Unmarshal(response.Body.Bytes(), &got)
		if err != nil || response.Code != 404 || len(got.Errors) != 1 || !strings.Contains(got.Errors[0].Description, "v0.0.41, v0.0.42, v0.0.43, v0.0.44,") {
			t.Errorf("%s: status %d, %v: %s", path, response.Code, err, response.Body)
		}
	}
}
