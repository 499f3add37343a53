// Package differential runs the same command lines against Debian's Slurm, with slurmdbd, and against Muster, and compares the answers.
// It needs root and what .ci/install-slurm installs; MUSTER_TEST_SLURM_PATH names other directories of Slurm's programs.
//
// A file in testdata/cases has scenarios, each headed by "== NAME". A scenario is a bash script that runs in an empty directory,
// beside other scenarios, with the functions of testdata/prelude.sh. The output and exit status of each line that begins with "$ "
// are compared; other lines prepare and wait.
//
// testdata/known.txt lists the differences that are accepted, each under its reason. A difference that is not listed fails the test,
// and so does an entry that no longer differs in that way. A failure prints the entry in the form that the file takes.
// The list is for Slurm 24.11, which `make test-slurm` runs. For CI's 22.05, the entries of testdata/known-22.05.txt take precedence,
// and one without lines says that the answers agree.
// Slurm, which has races of its own, repeats a scenario with unexpected answers up to twice. Muster never does.
//
// Each directory in testdata/sites is a site: Slurm gets its slurm.conf and accounts.sh, Muster what "muster import slurm" makes of them, and
// both the scenario in submissions.txt. A compared line that ends with "# differs: KEY" must differ, and the import's report must
// name KEY with an effect. All other lines must agree, except with a release that "# not in RELEASE" names. MUSTER_TEST_SITE
// selects a site.
//
// MUSTER_TEST_SCENARIOS, a regular expression, selects scenarios by name.
package differential
