package store

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint/usage"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// gpuJob has 4 GPUs from second id on: it prepares for one second, and trains until a given second.
func gpuJob(id uint32, end int) *logv1.ArchivedJob {
	record := finishedJob(id, completed)
	record.Job.Owner.User = fmt.Sprint("user", id%50)
	record.Job.Status.EndTime = timestamppb.New(second(end))
	record.Attempts = []*apiv1.Attempt{{
		Number: 1, FinalState: completed, PlaceTime: record.Job.Status.SubmitTime, StartTime: timestamppb.New(second(int(id) + 1)),
		EndTime: record.Job.Status.EndTime, Placement: &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: []uint32{1}, GpuMask: []uint64{0xf}}}},
	}}
	return record
}

// expectUsage compares the jobs of a period, each as "id:GPU-seconds" of the whole job.
func expectUsage(t *testing.T, s *Store, start, end int, want ...string) {
	t.Helper()
	var got []string
	must(t, s.ScanUsage(t.Context(), second(start), second(end), func(job usage.Job) bool {
		var gpuMs int64
		for _, span := range job.Spans {
			gpuMs += (span.End - span.Start) * int64(span.Devices)
		}
		got = append(got, fmt.Sprintf("%d:%d", job.ID, gpuMs/1000))
		return true
	}))
	if !slices.Equal(got, want) {
		t.Errorf("from %d to %d: got %v, want %v", start, end, got, want)
	}
}

func TestUsageHasEachStoredJobOnce(t *testing.T) {
	s := openNew(t)
	neverRan := finishedJob(3, failed)
	must(t, s.Append(t.Context(), Batch{Name: 1, Jobs: []*logv1.ArchivedJob{gpuJob(1, 11), gpuJob(2, 10_002), neverRan, gpuJob(9000, 9005)}}))
	expectUsage(t, s, 0, 20_000, "1:40", "2:40000", "9000:20")
	expectUsage(t, s, 11, 9000, "2:40000")
	expectUsage(t, s, 9004, 9005, "2:40000", "9000:20")

	rerun := Batch{Name: 2, Jobs: []*logv1.ArchivedJob{gpuJob(1, 101)}}
	must(t, s.Append(t.Context(), rerun))
	must(t, s.Append(t.Context(), rerun))
	expectUsage(t, s, 0, 20_000, "1:400", "2:40000", "9000:20")

	var exported bytes.Buffer
	must(t, s.Export(t.Context(), 0, &exported))
	other := openNew(t)
	must(t, other.Import(t.Context(), &exported, func() error { return nil }))
	expectUsage(t, other, 0, 20_000, "1:400", "2:40000", "9000:20")

	_, err := s.Expire(t.Context(), 2, 0)
	must(t, err)
	expectUsage(t, s, 0, 20_000, "1:400")
}

func TestADamagedUsageRowFailsTheScan(t *testing.T) {
	s := openNew(t)
	must(t, s.Append(t.Context(), Batch{Name: 1, Jobs: []*logv1.ArchivedJob{gpuJob(1, 11)}}))
	_, err := s.writes.Exec("UPDATE usage SET record = substr(record, 2)")
	must(t, err)
	if err := s.ScanUsage(t.Context(), second(0), second(100), func(usage.Job) bool { return true }); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

func TestArchivedJobsAreReportedByPartitionAndName(t *testing.T) {
	s, batch := openNew(t), Batch{Name: 1}
	for i, partition := range []string{"early", "gpu", "debug", "gpu", "gpu"} {
		record := gpuJob(uint32(i+1), 10+100*i)
		record.Job.Status.Partition, record.Job.Spec.Name = partition, fmt.Sprint("run", min(i, 3))
		batch.Jobs = append(batch.Jobs, record)
	}
	must(t, s.Append(t.Context(), batch))
	report, err := usage.NewReport(usage.Layout{Start: second(10), End: second(1000), Zone: time.UTC, ByPartition: true, ByName: true})
	must(t, err)
	must(t, s.ScanUsageWithPartitions(t.Context(), second(10), second(1000), func(job usage.Job) bool { return report.Add(job) == nil }))
	var got []string
	for _, row := range report.Rows() {
		got = append(got, fmt.Sprintf("%s %s %d %.0f", row.Partition, row.Name, row.Jobs, row.GpuHours*3600))
	}
	if want := []string{"debug run2 1 800", "gpu run1 1 400", "gpu run3 2 2800"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// BenchmarkUsageReport compares a report from the table usage with one that decodes every record.
func BenchmarkUsageReport(b *testing.B) {
	const jobs = 100_000
	s, err := Open(filepath.Join(b.TempDir(), "history.db"))
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	batch := Batch{Name: 1}
	for id := 1; id <= jobs; id++ {
		batch.Jobs = append(batch.Jobs, gpuJob(uint32(id), id+600))
	}
	if err := s.Append(b.Context(), batch); err != nil {
		b.Fatal(err)
	}
	layout := usage.Layout{Start: second(0), End: second(2 * jobs), Period: apiv1.UsagePeriod_USAGE_PERIOD_DAY, Zone: time.UTC, ByAccount: true, ByUser: true}
	run := func(name string, scan func(add func(usage.Job) bool) error) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				report, err := usage.NewReport(layout)
				if err != nil {
					b.Fatal(err)
				}
				err = scan(func(job usage.Job) bool { return report.Add(job) == nil })
				if err != nil || report.Total().Jobs != jobs {
					b.Fatal(report.Total(), err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*jobs), "ns/job")
		})
	}
	run("usage", func(add func(usage.Job) bool) error { return s.ScanUsage(b.Context(), layout.Start, layout.End, add) })
	run("records", func(add func(usage.Job) bool) error {
		return s.ScanUsageWithPartitions(b.Context(), layout.Start, layout.End, add)
	})
}

func TestTheGPUReadingsOfAnArchivedJobAreSpreadOverItsDays(t *testing.T) {
	s, measured := openNew(t), gpuJob(1, 0)
	attempt := measured.Attempts[0]
	midnight := attempt.StartTime.AsTime().Truncate(24*time.Hour).AddDate(0, 0, 2)
	attempt.StartTime, attempt.EndTime = timestamppb.New(midnight.Add(-time.Hour)), timestamppb.New(midnight.Add(3*time.Hour))
	attempt.GpuUsage = &apiv1.GpuUsage{SampledMs: 4000, BusyMs: 3000, MaxMemoryMb: 900, EnergyJ: 8 * 3.6e6}
	measured.Job.Status.EndTime = attempt.EndTime
	must(t, s.Append(t.Context(), Batch{Name: 1, Jobs: []*logv1.ArchivedJob{measured, gpuJob(2, 10)}}))
	start, end := midnight.AddDate(0, 0, -2), midnight.AddDate(0, 0, 1)
	report, err := usage.NewReport(usage.Layout{Start: start, End: end, Period: apiv1.UsagePeriod_USAGE_PERIOD_DAY, Zone: time.UTC})
	must(t, err)
	must(t, s.ScanUsage(t.Context(), start, end, func(job usage.Job) bool { return report.Add(job) == nil }))
	var got []string
	for _, row := range append(report.Rows(), report.Total()) {
		got = append(got, fmt.Sprint(row.GpuUtilization != nil, row.GetGpuUtilization(), row.MaxGpuMemoryMb, row.GpuEnergyKwh))
	}
	if want := []string{"false 0 0 0", "true 0.75 900 2", "true 0.75 900 6", "true 0.75 900 8"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
