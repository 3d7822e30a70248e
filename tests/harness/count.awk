# Reads the output of Rust's test programs. Repeats why tests were skipped, and ends with the counts.
/^test result: / { passed += $4; failed += $6 }
# Rust counts a test that skips itself as passed.
/SKIPPED: / { skipped++; print substr($0, index($0, "SKIPPED: ")) }
END {
  passed = passed > skipped ? passed - skipped : 0
  printf "tests/run: after %d s: %d passed, %d failed, %d skipped\n", seconds, passed, failed, skipped
}
