//go:build integration

package stored

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/rpc/requestid"
)

var (
	recordName     = flag.String("record", "", "record the fixture of the release with this `name`")
	recordPrograms = flag.String("programs", "../../../bin", "`directory` with the programs of the release to record")
)

// The first feature levels that have a kind of data.
const (
	checkpointsLevel = 3
	accountsLevel    = 4
	historyLevel     = 8 // Also backups and the audit log.
	startLevel       = 10
	agentLevel       = 12
)

// centuryS is a retention that no test outlives.
const centuryS = 4_000_000_000

// recorder runs one release.
type recorder struct {
	api
	level int
}

// record writes the fixture of the sandbox's programs.
func record(s sandbox, path string) {
	// The recorded data then belongs to an earlier boot on every machine, this one included.
	s.run("echo 00000000-0000-4000-8000-000000000000 >/tmp/boot_id && mkdir answers")
	fatal.On(s.t, unix.Mount("/tmp/boot_id", "/proc/sys/kernel/random/boot_id", "", unix.MS_BIND, ""))
	r := startRelease(s)
	r.recordController()
	kept := "answers dev/c1 dev/ca c1.command"
	if r.level >= historyLevel {
		kept += " backup.mbak recovery.key"
	}
	if r.level >= agentLevel {
		r.recordAgent()
		kept += " dev/n1 n1.command"
	}
	if r.level >= startLevel {
		r.recordRunDirectory()
		kept += " run.muster"
	}
	r.pack(path, kept)
}

func startRelease(s sandbox) recorder {
	s.run(fmt.Sprintf(`echo '{"clusterName": "lab", "partitions": [{"name": "main", "nodes": "ALL", "isDefault": true}],
		"settings": {"finishedJobRetentionS": %d}}' >/tmp/configuration.json`, centuryS))
	s.run("muster dev up --dir dev --nodes 2 --cpus 8 --gpus 2 --config /tmp/configuration.json && muster dev stop --dir dev c1")
	s.extendCertificates("dev/ca", "dev/c1/tls")
	s.run("cp dev/ca/ca-key.pem dev/c1/tls") // A backup takes the key from there.
	r := recorder{api: s.logIn(nodeSocket)}
	r.level = int(r.getCluster()["level"].(float64))
	return r
}

func (r recorder) getCluster() object { return r.call("ClusterService/GetCluster", object{}) }

// recordController leaves c1 as the only member, with one workload in its snapshot and history, and another in its log.
// c1 misses the first workload and the filler that forces the snapshot. It is sent that snapshot, so that its log stays small.
func (r recorder) recordController() {
	r.setArchiveDelay(1)
	r.run(fmt.Sprint("workload early ", r.level))
	r.forceSnapshot()
	r.setArchiveDelay(centuryS)
	r.run("muster dev start --dir dev c1")
	r.await("ls dev/c1/snapshots/*")
	r.removeOtherControllers()
	r.run(fmt.Sprint("workload late ", r.level))
	r.run("scontrol update NodeName=n2 State=DRAIN Reason=fan")
	r.run("sbatch -J running -w n1 --wrap 'touch /tmp/began; until [ -e /tmp/end ]; do sleep 0.1; done; exit 7'")
	r.await("test -e /tmp/began && squeue -h -n running -o %T | grep RUNNING")
	if r.level >= historyLevel {
		r.run("muster backup key generate >recovery.key && muster backup key set --key-file recovery.key")
	}
	r.saveAnswers("cluster", r.askEverything())
	if r.level >= historyLevel {
		r.run("muster backup create backup.mbak")
	}
	r.saveCommand("c1")
	r.run("muster dev stop --dir dev c1")
	r.extendCertificates("dev/ca", "dev/c1/tls")
}

func (r recorder) setArchiveDelay(seconds int) {
	if r.level < historyLevel {
		return
	}
	configuration := r.getCluster()["configuration"].(object)
	configuration["settings"].(object)["archiveAfterS"] = seconds
	r.call("ClusterService/Configure", object{"requestId": requestid.New(), "configuration": configuration})
}

// forceSnapshot fills the log, because no release has a command for it. It repeats the first piece of an upload.
func (r recorder) forceSnapshot() {
	if r.level >= historyLevel {
		time.Sleep(5 * time.Second) // No call tells when the finished jobs have moved to the history.
	}
	piece := make([]byte, 128<<10)
	request := object{"sha256": fmt.Sprintf("%x", sha256.Sum256(bytes.Repeat(piece, 2))), "size": 2 * len(piece), "data": piece}
	// A snapshot is due after 64 MiB, and as much stays in the log.
	for range 4 * (64 << 20) / len(piece) {
		r.call("ClusterService/PutBlob", request)
		if snapshots, _ := filepath.Glob(dataDir + "/dev/c[23]/snapshots/*"); len(snapshots) >= 2 {
			return
		}
	}
	r.t.Fatal("the controllers take no snapshot")
}

func (r recorder) removeOtherControllers() {
	ids := map[any]any{}
	for _, member := range r.getCluster()["members"].([]any) {
		ids[member.(object)["name"]] = member.(object)["id"]
	}
	r.call("ClusterService/ChangeMember", object{"transfer": ids["c1"]})
	for _, name := range []string{"c2", "c3"} {
		r.call("ClusterService/ChangeMember", object{"remove": ids[name]})
		r.run("muster dev kill --dir dev " + name)
	}
}

// recordAgent lets the running job end while the controller is down. The release then shows what it makes of a copy.
func (r recorder) recordAgent() {
	r.saveCommand("n1")
	r.run("touch /tmp/end")
	r.await("for step in dev/n1/steps/*; do test -e $step/result; done")
	r.run("muster dev stop --dir dev n1")
	r.extendCertificates("dev/ca", "dev/n1/tls")
	r.run("cp -a dev /tmp/unreported && muster dev start --dir dev c1 && muster dev start --dir dev n1")
	r.await(runningJobHasEnded)
	r.saveAnswers("agent", r.askJobs(object{"names": []string{"running"}}))
	r.run("muster dev down --dir dev && rm -r dev && mv /tmp/unreported dev")
}

// recordRunDirectory ends an allocation while its script runs.
func (r recorder) recordRunDirectory() {
	r.run("mkdir run.muster && touch run.muster/lock && cp -r dev/ca run.muster")
	r.run(fmt.Sprintf("echo 'settings: {finished_job_retention_s: %d, archive_after_s: 1}' >/tmp/cluster.yaml", centuryS))
	r.api = r.startAllocation("SLURM_JOB_ID=1", "--config /tmp/cluster.yaml")
	r.run(fmt.Sprint("MUSTER_AGENT_SOCKET=$(cat /tmp/socket) workload run ", r.level))
	r.saveAnswers("run", append(r.askJobs(object{"names": []string{"done", "failed", "cancelled", "held", "array", "dependent"}}), r.askAccounts()...))
	r.run("cp /tmp/script-job answers && kill $(cat /tmp/start.pid)")
	r.await("grep -x 75 /tmp/start.code")
}

func (r recorder) ask(method string, request object) exchange {
	return exchange{method, request, r.call(method, request)}
}

func (r recorder) askEverything() []exchange {
	all := append(r.askJobs(object{}), r.ask("ClusterService/GetCluster", object{}), r.ask("ClusterService/ListNodes", object{}))
	if r.level >= accountsLevel {
		all = append(all, r.askAccounts()...)
	}
	if r.level >= historyLevel {
		all = append(all, r.ask("AuditService/ListAuditRecords", object{}))
	}
	return all
}

func (r recorder) askAccounts() []exchange {
	return []exchange{r.ask("AccountService/ListAccounts", object{}), r.ask("ReservationService/ListReservations", object{})}
}

func (r recorder) askJobs(filter object) []exchange {
	list := r.ask("JobService/ListJobs", object{"filter": filter})
	all := []exchange{list}
	for _, job := range list.Response["jobs"].([]any) {
		id, script := job.(object)["id"], job.(object)["spec"].(object)["scriptBlob"]
		all = append(all, r.ask("JobService/GetJob", object{"jobId": id}), r.ask("ClusterService/GetBlob", object{"jobId": id, "sha256": script}))
		if r.level >= checkpointsLevel {
			all = append(all, r.ask("CheckpointService/ListCheckpoints", object{"jobId": id}))
		}
	}
	return all
}

func (r recorder) saveAnswers(name string, answers []exchange) {
	text, err := json.MarshalIndent(answers, "", "\t")
	fatal.On(r.t, err)
	fatal.On(r.t, os.WriteFile(answersPath(name), text, 0o644))
}

// saveCommand keeps a daemon's command line, with which today's daemon must start too.
func (r recorder) saveCommand(name string) {
	var status struct {
		Processes []struct {
			Name string
			Pid  int
		}
	}
	fatal.On(r.t, json.Unmarshal([]byte(r.run("muster dev status --dir dev --json")), &status))
	for _, process := range status.Processes {
		if process.Name == name {
			r.run(fmt.Sprintf(`xargs -0 echo </proc/%d/cmdline >%s.command`, process.Pid, name))
		}
	}
}

// extendCertificates signs the certificates of the CA and of one daemon again, with the same keys and a distant expiry.
func (s sandbox) extendCertificates(caDir, tlsDir string) {
	load := func(dir, certificate, key string) tls.Certificate {
		pair, err := tls.LoadX509KeyPair(filepath.Join(dataDir, dir, certificate), filepath.Join(dataDir, dir, key))
		fatal.On(s.t, err)
		return pair
	}
	ca := load(caDir, "ca.pem", "ca-key.pem")
	extend := func(certificate *x509.Certificate, dir, name string) {
		certificate.NotAfter = certificate.NotBefore.AddDate(200, 0, 0)
		der, err := x509.CreateCertificate(rand.Reader, certificate, ca.Leaf, certificate.PublicKey, ca.PrivateKey)
		fatal.On(s.t, err)
		fatal.On(s.t, os.WriteFile(filepath.Join(dataDir, dir, name), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644))
	}
	if ca.Leaf.NotAfter.Before(time.Now().AddDate(100, 0, 0)) {
		extend(ca.Leaf, caDir, "ca.pem")
	}
	extend(load(tlsDir, "cert.pem", "key.pem").Leaf, tlsDir, "cert.pem")
	s.run(fmt.Sprintf("cp %s/ca.pem %s", caDir, tlsDir))
}

// pack leaves out the reserved space, the agent's copy of its program, the scheduled backups and the logs.
func (r recorder) pack(path, names string) {
	r.run("tar -cf /tmp/fixture.tar --exclude={ballast,muster-keeper,backups,logs} " + names)
	archive, err := os.ReadFile("/tmp/fixture.tar")
	fatal.On(r.t, err)
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	fatal.On(r.t, err)
	fatal.On(r.t, os.WriteFile(path, encoder.EncodeAll(archive, nil), 0o644))
}
