# shellcheck shell=bash disable=SC2034 # the other files read the tables
# Collects the declarations of the stages. The tiers, the order of running and --help follow from them.
#
# A stage is a function check_NAME, with `stage NAME KEY=VALUE...` above it:
#   tier       quick, commit, gate, night or all: the first tier that has the stage. With none, it runs only by its name
#   help       its text in --help
#   inputs     the files whose change repeats it under --changed: "PATTERN..." or "PATTERN... except PATTERN...".
#              A file that it only compiles is not an input: the stage "units" finds a file that breaks the build
# The stages of the tiers quick and commit run side by side, in two queues. Each has one of these keys:
#   waiting    its position among the stages with real nodes, which wait much of the time. The slow ones start first
#   computing  its position among the stages that keep a processor busy
# The other stages of a tier run one after another, in the order of their declarations. Optional keys:
#   programs   the programs whose upgrade repeats it, besides Rust, cc and those that it passes to `require` or `has`
#              [default: USUAL_PROGRAMS in inputs.bash]
#   settings   a command that prints what else decides its result

# The names of the stages that each tier adds.
declare -A TIERS=([quick]='' [commit]='' [gate]='' [night]='' [all]='' [none]='')
# By the name of the stage.
declare -A HELP=() INPUTS=() PROGRAMS=() SETTINGS=()
# The names of the stages, by their position in the queue.
WAITING=()
COMPUTING=()

stage() {
    local name=$1 pair tier='' help='' inputs='' waiting='' computing='' programs=$USUAL_PROGRAMS settings=true
    for pair in "${@:2}"; do
        [[ $pair =~ ^(tier|help|inputs|waiting|computing|programs|settings)= ]] || refuse_stage "$name" "has the unknown key ${pair%%=*}"
        local "$pair"
    done
    [[ ! -v HELP[$name] ]] || refuse_stage "$name" 'is declared twice'
    [[ -n $tier && -n $help && -n $inputs ]] || refuse_stage "$name" 'needs a tier, help and inputs'
    [[ $waiting$computing =~ ^([1-9][0-9]*)?$ && (-z $waiting || -z $computing) ]] || refuse_stage "$name" 'needs one number as its position'
    [[ -v TIERS[$tier] ]] || refuse_stage "$name" "has the unknown tier $tier"

    TIERS[$tier]+=" $name"
    HELP[$name]=$help
    INPUTS[$name]=$inputs
    PROGRAMS[$name]=$programs
    SETTINGS[$name]=$settings
    if [[ -n $waiting && ! -v WAITING[waiting] ]]; then
        WAITING[waiting]=$name
    elif [[ -n $computing && ! -v COMPUTING[computing] ]]; then
        COMPUTING[computing]=$name
    elif [[ -n $waiting$computing || $tier == quick || $tier == commit ]]; then
        refuse_stage "$name" 'needs a free position in "waiting" or "computing"'
    fi
}

refuse_stage() {
    printf 'check.sh: the stage %s %s; see scripts/check/stages.bash\n' "$1" "$2" >&2
    exit 2
}

# Prints the table of stages for --help.
describe_stages() {
    local tier heading name line
    for tier in quick commit gate night all none; do
        heading=${tier/none/by name}:
        for name in ${TIERS[$tier]}; do
            while read -r line; do
                printf '  %-8s %-15s %s\n' "$heading" "$name" "$line"
                heading='' name=''
            done <<<"${HELP[$name]}"
        done
    done
}
