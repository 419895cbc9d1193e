// Command bank serves the custom function of package banktest, for tests that kill its replicas.
package main

import "muster/internal/testing/banktest"

func main() { banktest.New().Main() }
