package bench

import "testing"

// BenchmarkAfterOneEnd is for profiles of what `muster bench plan` measures.
func BenchmarkAfterOneEnd(b *testing.B) {
	p := newPlanned(b.Context())
	p.fill()
	if b.ReportMetric(p.measure(1, b.N, p.end)[0], "CPU-ms/pass"); p.err != nil {
		b.Fatal(p.err)
	}
}
