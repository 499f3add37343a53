package metrics

import (
	"os"
	"runtime"
	"syscall"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/pki"
)

var (
	processStart       = Family{Name: "muster_process_start_timestamp_seconds", Help: "When the daemon started."}
	processCPU         = Family{Name: "muster_process_cpu_seconds_total", Help: "User and system CPU time of the daemon."}
	processMemory      = Family{Name: "muster_process_resident_memory_bytes", Help: "Resident memory of the daemon."}
	processGoroutines  = Family{Name: "muster_process_goroutines", Help: "Goroutines of the daemon."}
	processAllocations = Family{Name: "muster_process_allocations_total", Help: "Objects that the daemon has allocated on its heap."}

	certificateExpiry   = Family{Name: "muster_certificate_expiry_timestamp_seconds", Help: "When the daemon's certificate expires."}
	certificateLifetime = Family{Name: "muster_certificate_lifetime_seconds", Help: "Validity period of the daemon's certificate."}
)

func collectProcess(batch *Batch) {
	batch.Gauge(processStart, float64(batch.started.Unix()))
	batch.Gauge(processGoroutines, float64(runtime.NumGoroutine()))
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory) // runtime/metrics would leave out what each processor has allocated from its current spans.
	batch.Counter(processAllocations, float64(memory.Mallocs))
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &usage) == nil {
		batch.Counter(processCPU, time.Duration(usage.Utime.Nano()+usage.Stime.Nano()).Seconds())
	}
	if stat, err := procstat.Read(os.Getpid()); err == nil {
		batch.Gauge(processMemory, float64(stat.ResidentPages)*float64(os.Getpagesize()))
	}
}

// Certificate adds the validity of a daemon's present certificate.
func (b *Batch) Certificate(identity *pki.Live) {
	leaf := identity.Current().Certificate.Leaf
	host := attribute.String("host", leaf.Subject.CommonName)
	b.Gauge(certificateExpiry, float64(leaf.NotAfter.Unix()), host)
	b.Gauge(certificateLifetime, leaf.NotAfter.Sub(leaf.NotBefore).Seconds(), host)
}
