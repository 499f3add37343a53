// Package fatal ends a test whose harness has failed.
package fatal

import "testing"

// On ends the test if there is an error.
func On(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
