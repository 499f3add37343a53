// Package nodestatus sums up a node's record in one status and one reason.
//
// The functions are pure. The controllers' node map and the console's page of one node both use them, so the two agree.
//
// It is not meant for other programs.
package nodestatus
