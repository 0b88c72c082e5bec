# shellcheck shell=bash
# Runs the commands of the manual's pages, and compares what they print with what the pages show.
#
# An `output` block shows all that the `sh` block before it prints. `...` stands for any text within
# a line, or alone on a line for any number of lines. Spacing, times, hashes and the numbers of
# records may differ.

# Prints one script with the `sh` blocks of all pages. It announces each block by its page and line.
script_of_pages() { # PAGE...
    awk '$0 == "```sh" {printf "printf \"\\n### %s:%d\\n\"\n", FILENAME, FNR}
        /^```/ {inside = ($0 == "```sh"); next} inside' "$@"
}

# Fails unless LOG, the output of that script, has what each `output` block shows.
compare_with_pages() { # LOG PAGE...
    awk '
    BEGIN { for (i = 0; i < 16; i++) hash = hash "[0-9a-f]" }
    function normalized(line) {
        gsub(/20[0-9][0-9][-0-9]+[Tt][0-9:.]+[Zz]/, "TIME", line)
        gsub(hash "+", "HASH", line)
        gsub(/records [0-9]+ to [0-9]+|record [0-9]+/, "RECORDS", line)
        gsub(/[ \t]+/, " ", line)
        gsub(/^ | $/, "", line)
        return line
    }
    function pattern_of(line) {
        if (line == "...") return "(.*\n)?"
        gsub(/\.\.\./, "\001", line)
        gsub(/[][\\.^$*+?(){}|]/, "\\\\&", line)
        gsub(/\001/, "[^\n]*", line)
        return line "\n"
    }
    !NF { next }
    FILENAME == ARGV[1] {
        if ($1 == "###") block = $2
        else printed[block] = printed[block] normalized($0) "\n"
        next
    }
    /^```/ {
        if (inside && printed[block] !~ ("^" pattern "$")) {
            printf "%s: the page shows another output than this:\n%s", block, printed[block]
            status = 1
        }
        if ($0 == "```sh") block = FILENAME ":" FNR
        inside = ($0 == "```output")
        pattern = ""
        next
    }
    inside { pattern = pattern pattern_of(normalized($0)) }
    END { exit status }' "$@"
}
