package reports

import (
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestUsageIsPrintedInTheTimeZoneOfTheReport(t *testing.T) {
	zone := time.FixedZone("Etc/GMT-2", 2*3600)
	now := time.Date(2026, 3, 1, 1, 0, 0, 0, zone) // It is still February in UTC.
	request, err := usageOptions{to: "2026-03-02", by: []string{"user", "day", "account"}}.request(now)
	if err != nil {
		t.Fatal(err)
	}
	row := &apiv1.UsageRow{
		StartTime: request.StartTime, EndTime: request.EndTime, Account: "=1+1", User: "ann",
		Jobs: 2, GpuHours: 80, UsefulGpuHours: 64, LostGpuHours: 15.5, Goodput: 0.8,
	}
	answer := &apiv1.GetUsageReportResponse{Rows: []*apiv1.UsageRow{row}, Total: row, TimeZone: request.TimeZone}
	printer := usagePrinter{request: request, answer: answer, zone: zone}
	var out strings.Builder
	printer.writeTable(&out, false)
	if err := printer.writeCSV(&out); err != nil {
		t.Fatal(err)
	}
	const want = `Usage from 2026-03-01T00:00 to 2026-03-02T00:00 (Etc/GMT-2)
PERIOD      ACCOUNT  USER  JOBS  GPU HOURS  USEFUL  LOST  CPU HOURS  GOODPUT
2026-03-01  =1+1     ann      2       80.0    64.0  15.5        0.0   80.0 %
TOTAL                         2       80.0    64.0  15.5        0.0   80.0 %
start,end,account,user,jobs,gpu_hours,useful_gpu_hours,lost_gpu_hours,cpu_hours,goodput,gpu_utilization,max_gpu_memory_mb,gpu_energy_kwh
2026-03-01T00:00:00+02:00,2026-03-02T00:00:00+02:00,'=1+1,ann,2,80.000000,64.000000,15.500000,0.000000,0.800000,,,
`
	if out.String() != want {
		t.Errorf("got:\n%swant:\n%s", out.String(), want)
	}

	utilization := 0.925
	row.GpuUtilization, row.MaxGpuMemoryMb, row.GpuEnergyKwh = &utilization, 70<<10, 41.5
	printer.writeTable(&out, false)
	if err := printer.writeCSV(&out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"GOODPUT  GPU UTIL  PEAK GIB  GPU KWH\n", "80.0 %    92.5 %      70.0     41.5\n", "0.800000,0.925000,71680,41.500000\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing:\n%s", want, out.String())
		}
	}
}

func TestUsageTakesAnAgeAndIncludesSubaccounts(t *testing.T) {
	now := time.Date(2026, 3, 1, 13, 0, 0, 0, time.UTC)
	request, err := usageOptions{from: "12h", accounts: []string{"post"}, by: []string{"name"}}.request(now)
	if err != nil || request.StartTime.AsTime().Hour() != 1 || !request.WithSubaccounts || !request.ByName {
		t.Errorf("%v, %v", request, err)
	}
}
