// Package usage is the console's reports of a period. /usage has GPU-hours by day, account and user, and the fair-share tree;
// /failures has failures by node, cause and incident.
//
// A report reads all history of its period, so the pages update only once a minute.
package usage
