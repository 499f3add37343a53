// Package elastic tests jobs whose nodes change while they run, on a real local cluster: shrinking, elastic size, and replica groups.
package elastic
