// Ends a program on a processor that lacks the instructions for which scripts/build/rocksdb compiles
// RocksDB: with a sentence, where SIGILL would say nothing. RocksDB's static constructors use them,
// too, so main() would be too late. A constructor with a priority runs before those. It is linked
// because every program with RocksDB needs build_version.cc.
#include "build_version.cc"

#ifdef __x86_64__
#include <sys/platform/x86.h>
#include <unistd.h>

__attribute__((constructor(101))) static void check_processor() {
    if (CPU_FEATURE_ACTIVE(SSE4_2) && CPU_FEATURE_ACTIVE(PCLMULQDQ)) return;
    static const char text[] =
        "This program needs a processor with SSE 4.2 and PCLMULQDQ. Run it on another host, or "
        "give the virtual machine the processor model of its host.\n";
    // Nobody is left to hear of an error.
    if (write(STDERR_FILENO, text, sizeof text - 1)) {}
    _exit(1);
}
#endif
