// Package budgets counts what everyday commands cost a real local cluster, and fails above the recorded budgets.
package budgets
