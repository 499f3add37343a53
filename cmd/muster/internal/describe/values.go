package describe

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// Timestamp writes a time of the cluster in local time; "" for none.
func Timestamp(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return DateTime(t.AsTime())
}

// Duration writes a duration as Slurm does: M:SS, H:MM:SS, D-HH:MM:SS.
func Duration(d time.Duration) string { return value.Elapsed(int64(max(d, 0) / time.Second)) }

// Interval writes seconds in the largest unit that leaves a whole number: "2h", "90m", "45s".
func Interval(seconds uint32) string {
	switch {
	case seconds%3600 == 0:
		return fmt.Sprintf("%dh", seconds/3600)
	case seconds%60 == 0:
		return fmt.Sprintf("%dm", seconds/60)
	}
	return fmt.Sprintf("%ds", seconds)
}

// DateTime writes a time in local time: "2026-03-01 08:00:00".
func DateTime(t time.Time) string { return t.Local().Format(time.DateTime) }

// ISOTime writes a time in local time as one word: "2026-03-01T08:00:00".
func ISOTime(t time.Time) string { return t.Local().Format("2006-01-02T15:04:05") }

// YesNo writes a flag for a table.
func YesNo(yes bool) string {
	if yes {
		return "yes"
	}
	return "no"
}

// Seconds writes milliseconds as seconds with one decimal place.
func Seconds(ms uint64) string { return fmt.Sprintf("%.1f s", float64(ms)/1000) }

// FutureTime writes a time to come; what is over is now.
func FutureTime(t *timestamppb.Timestamp, now time.Time) string {
	left := t.AsTime().Sub(now)
	if left < time.Second {
		return "now"
	}
	return fmt.Sprintf("at %s (in %s)", Timestamp(t), value.Elapsed(int64(left.Seconds())))
}

// GPUHours writes GPU-seconds.
func GPUHours(seconds uint64) string { return fmt.Sprintf("%.1f", float64(seconds)/3600) }
