package trainlog

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/proto/policy"
)

// FuzzPolicyPatterns reads any output with any patterns that a controller accepts.
func FuzzPolicyPatterns(f *testing.F) {
	const own = `it=(?P<step>\d+) of (?P<total>\d+) L=(?P<loss>\S+)`
	f.Add(own, "FATAL ", steps("it=@ of 900 L=$", 1, 4, "2.5")+steps("it=@ of 900 L=$", 5, 8, "-nan")+"FATAL error", uint8(0))
	f.Add(own, "", "it=18446744073709551615 of 1 L=1e999\nit=0 of 0 L=+0x1p-2 skipping", uint8(1))
	f.Add(`step (?P<step>[\d,]+)|loss (?P<loss>\S+)`, `(?i)^x{2,30}$`, "step 1,000\nloss 2\nstep 1,001\nloss inf\nXX", uint8(3))
	f.Add(`done \d+`, `\bOOM\b`, "done 1\n\x1b[31mOOM\x1b[0m\n\xff", uint8(0))
	f.Add("megatron", "", steps(megatron, 1, 3, "2.5")+steps(megatron, 4, 9, "nan"), uint8(2))
	f.Fuzz(func(t *testing.T, progress, failure, output string, nanLines uint8) {
		if policy.CheckPatternCost(progress) != nil || policy.CheckPatternCost(failure) != nil {
			return
		}
		_, progressErr := regexp.Compile(progress)
		failureTwin, failureErr := regexp.Compile(failure)
		patterns, err := Compile(progress, failure)
		if isValid := progressErr == nil && failureErr == nil; isValid != (err == nil) {
			t.Fatalf("a node says %v, and a controller %v and %v", err, progressErr, failureErr)
		}
		if err != nil {
			return
		}
		s, hasMatch := NewScanner(patterns), false
		s.NaNLines = int(nanLines)
		for text := range strings.SplitSeq(output, "\n") {
			line := StripColours([]byte(text))
			hasMatch = hasMatch || failure != "" && failureTwin.Match(patterns.failure.clip(line))
			s.MatchFailure(line)
			s.Scan(line, time.Unix(1, 0))
		}
		got := s.Summarize()
		if (got.Match != nil) != hasMatch {
			t.Errorf("the match is %+v, want one: %t", got.Match, hasMatch)
		}
		if got.Loss != nil && !isFinite(*got.Loss) || got.Losses.GetLowestMicros() > got.Losses.GetHighestMicros() {
			t.Errorf("the loss is %v, in %v", got.Loss, got.Losses)
		}
		readsNoLoss := patterns.progress != nil && patterns.progress.SubexpIndex("loss") < 0
		if readsNoLoss && (got.Failure != nil || got.Loss != nil) {
			t.Errorf("a pattern without a loss gives %+v", got)
		}
		if extent, _ := s.TakeExtent(); extent.Total > 0 && extent.Step > extent.Total {
			t.Errorf("the training is beyond its end: %+v", extent)
		}
	})
}
