package timeflag

import (
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint/usage"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

// Parse reads the value of a flag: a time in the zone of now, or an age such as 12h or 7d. It returns nil for no text.
func Parse(flag, text string, now time.Time) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	if days, isDays := strings.CutSuffix(text, "d"); isDays {
		if age, err := time.ParseDuration(days + "h"); err == nil {
			return timestamppb.New(now.Add(-24 * age)), nil
		}
	}
	if age, err := time.ParseDuration(text); err == nil {
		return timestamppb.New(now.Add(-age)), nil
	}
	for _, layout := range []string{"2006-01", time.DateOnly} {
		if date, err := time.Parse(layout, text); err == nil {
			return timestamppb.New(usage.StartOfDay(date.Year(), date.Month(), date.Day(), now.Location())), nil
		}
	}
	for _, layout := range []string{"2006-01-02T15:04", "2006-01-02T15:04:05", time.RFC3339} {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return timestamppb.New(t), nil
		}
	}
	return nil, cli.Usagef("%s: invalid time %q: use 2026-03, 2026-03-01 or 2026-03-01T08:00, or an age such as 12h or 7d", flag, text)
}
