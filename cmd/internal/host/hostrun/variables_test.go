package hostrun

import (
	"os"
	"strings"
	"testing"
)

func TestTasksGetOnlyListedVariablesThatAreNotTheAgents(t *testing.T) {
	lists := map[string]string{
		imageListVariable: "PATH,CUDA_HOME,HF_TOKEN,HOME,NVIDIA_VISIBLE_DEVICES",
		podListVariable:   "NCCL_IB_HCA,-HF_TOKEN,https_proxy,OTEL_EXPORTER_OTLP_HEADERS,MUSTER_LOG_LEVEL",
	}
	got := listTaskVariables(func(name string) string { return lists[name] })
	if want := "PATH LD_LIBRARY_PATH CUDA_HOME NCCL_IB_HCA"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestAMountedDriverIsSearchedOnce(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(dir+"/lib64", 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", "/bin")
	for before, want := range map[string]string{"": dir + "/lib64", "/a": "/a:" + dir + "/lib64", dir + "/lib64:/a": dir + "/lib64:/a"} {
		t.Setenv("LD_LIBRARY_PATH", before)
		err := searchMountedDriver(dir)
		if got := os.Getenv("LD_LIBRARY_PATH"); err != nil || got != want || os.Getenv("PATH") != "/bin" {
			t.Errorf("%q became %q, and PATH is %q: %v", before, got, os.Getenv("PATH"), err)
		}
	}
}
