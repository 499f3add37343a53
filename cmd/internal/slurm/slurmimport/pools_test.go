package slurmimport

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const powerPrograms = "ClusterName=lab\nResumeProgram=/bin/up\nSuspendProgram=/bin/down\n"

func importText(t *testing.T, conf string) *Result {
	t.Helper()
	path := filepath.Join(t.TempDir(), "slurm.conf")
	if err := os.WriteFile(path, []byte(conf), 0o644); err != nil {
		t.Fatal(err)
	}
	return importFiles(t, Sources{SlurmConf: path})
}

func TestPoweredNodesBecomePoolsByShapeAndTimes(t *testing.T) {
	result := importText(t, powerPrograms+`ResumeFailProgram=/bin/failed
SuspendTime=300 ResumeTimeout=400
SuspendExcNodes=gpu[1-4]:1,metal2 SuspendExcParts=fixed
NodeName=gpu[1-2] Sockets=2 CoresPerSocket=4 ThreadsPerCore=2 RealMemory=2048 Gres=gpu:h100:8,ib:2 Features=a,b State=CLOUD
NodeName=gpu[5-6] CPUs=4 State=CLOUD
NodeName=gpu[3-4] Sockets=2 CoresPerSocket=4 ThreadsPerCore=2 RealMemory=2048 Gres=gpu:h100:8,ib:2 Features=a,b State=CLOUD
NodeName=metal[1-4] CPUs=4
PartitionName=short Nodes=gpu[5-6] SuspendTime=20 SuspendTimeout=90
PartitionName=long Nodes=gpu[5-6] SuspendTime=60
PartitionName=fixed Nodes=metal3
PartitionName=always Nodes=metal4 SuspendTime=INFINITE
`)
	const programs = `resume:"/bin/up" suspend:"/bin/down" resume_fail:"/bin/failed"`
	want := &apiv1.ClusterFile{}
	if err := prototext.Unmarshal([]byte(`
		node_pools{name:"gpu" nodes:"gpu[1-4]" keep_nodes:"gpu1" idle_time_s:300 boot_timeout_s:400 release_timeout_s:30 programs{`+programs+`}
			shape{cpus:16 threads_per_core:2 memory_mb:2048 gpus:8 gpu_type:"h100" features:["a","b"] gres{name:"ib" count:2}}}
		node_pools{name:"gpu-2" nodes:"gpu[5-6]" idle_time_s:60 boot_timeout_s:400 release_timeout_s:90 programs{`+programs+`}
			shape{cpus:4 memory_mb:1}}
		node_pools{name:"metal" nodes:"metal1" idle_time_s:300 boot_timeout_s:400 release_timeout_s:30 programs{`+programs+` persistent:true}
			shape{cpus:4 memory_mb:1}}`), want); err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(&apiv1.ClusterFile{NodePools: result.Cluster.NodePools}, want) {
		t.Errorf("got\n%s", result.YAML())
	}
	if report := result.Report(); !strings.Contains(report, "MUSTER_JOIN_TOKENS") || strings.Contains(report, headings[NotCarried]) {
		t.Errorf("the report:\n%s", report)
	}
}

func TestPowerSavingThatMakesNoPoolIsNamed(t *testing.T) {
	for conf, note := range map[string]string{
		"NodeName=n1 State=CLOUD":                                             "State=CLOUD: ",
		"SuspendTime=60\nNodeName=n1":                                         "needs both ResumeProgram and SuspendProgram",
		powerPrograms + "NodeName=n1":                                         "no node has State=CLOUD or a SuspendTime",
		powerPrograms + "ResumeRate=10\nNodeName=n1":                          "ResumeRate=10: ",
		powerPrograms + "SuspendTime=60\nNodeName=f[1-2] CPUs=8 State=FUTURE": "State=FUTURE: ",
		powerPrograms + "SuspendExcNodes=:3":                                  "not of the form",
		powerPrograms + "SuspendProgram=down\nNodeName=n1 State=CLOUD":        "pool n is left out",
	} {
		result := importText(t, conf)
		if len(result.Cluster.NodePools) > 0 || !strings.Contains(result.Report(), note) {
			t.Errorf("%q gives\n%s\n%s", conf, result.YAML(), result.Report())
		}
	}
}

func TestAPoolWithoutRealMemoryGetsANote(t *testing.T) {
	for memory, wantsNote := range map[string]bool{"": true, " RealMemory=1024": false} {
		report := importText(t, powerPrograms+"NodeName=n[1-2] State=CLOUD"+memory).Report()
		if strings.Contains(report, "without RealMemory") != wantsNote {
			t.Errorf("with %q the report is:\n%s", memory, report)
		}
	}
}
