// Package tracing receives OTLP from real clusters and checks the traces of their jobs.
package tracing
