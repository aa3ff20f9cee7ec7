use proptest::prelude::*;

use super::*;

fn read_for_one_group(text: &str) -> anyhow::Result<ResetFile> {
    read(Path::new("plan.csv"), text, &["g".into()], true)
}

fn offsets_of(file: ResetFile) -> Vec<i64> {
    file.offsets.into_values().flat_map(BTreeMap::into_values).collect()
}

proptest! {
    #[test]
    fn exported_offsets_round_trip(group in "[a-z ,\"\n\r\t]{1,8}", offset in 0_i64..) {
        let partition = TopicPartition::new(&"orders".into(), 3);
        let text = format!("{}\r\n\r\nother-1,orders,4,1\r\n", line(Some(&group), &partition, offset));
        let file = read(Path::new("plan.csv"), &text, &[group.into()], false).unwrap();
        prop_assert_eq!(file.offsets.into_values().next(), Some(Offsets::from([(partition, offset)])));
    }
}

#[test]
fn reads_spreadsheet_exports_and_concatenated_files() {
    let expected = read_for_one_group("t,0,7\nt,1,8").unwrap();

    for text in [
        ",,\r\nt,0,7\r\n , ,\r\nt,1,8\r\n\"\",\"\",\"\"\r\n",
        "g,t,0,7,\n,,,,\ng,t,1,8,,\"\"",
        "t,0,7,\nt,1,8,",
        "g,t,0,7\n\u{feff}\"g\",t,1,8\n\u{1a}",
        "t,0,7\n\u{feff}\n\u{feff}t,1,8",
        "t,0,7\rt,1,8\r",
    ] {
        let file = read_for_one_group(text).unwrap();
        assert_eq!(file.offsets, expected.offsets, "{text:?}");
        assert!(file.skipped.notices().is_empty(), "{text:?}");
    }
    assert_eq!(offsets_of(expected), [7, 8]);
}

#[test]
fn errors_name_the_file_the_line_and_the_problem() {
    for (text, problem) in [
        ("g,t,0,7,9", "too many fields"),
        ("\"g\",t,0,7,9", "too many fields"),
        ("t,0,7\u{feff}t,1,8", "too many fields"),
        ("t,0", "too few fields"),
        ("t;0;7", "semicolons or tabs"),
        ("t\t0\t7", "semicolons or tabs"),
        ("t\0,\x000\0,\x007\0", "UTF-16"),
        ("GROUP,TOPIC,PARTITION,NEW-OFFSET", "header"),
        ("t,0,", "the offset is empty"),
        ("g,t,0,", "the offset is empty"),
        ("g,t,,7", "the partition is empty"),
        ("g,,0,7", "the topic is empty"),
        ("t,0,1.2E+11", "\"1.2E+11\" is not a valid offset"),
        ("g,t,x,7,", "\"x\" is not a valid partition"),
    ] {
        let error = read_for_one_group(&format!(",,\r\n{text}")).unwrap_err().to_string();
        assert!(error.starts_with("line 2 of --from-file plan.csv: "), "{text:?}: {error}");
        assert!(error.contains(problem), "{text:?}: {error}");
    }
}

#[test]
fn a_quoted_line_break_counts_as_a_line_and_an_unclosed_quote_hides_no_row() {
    let file = read_for_one_group("\"x\ny\",t,0,1\n\"h,t,0,2\ng,t,0,3\n\"g\",t,1,4").unwrap();

    assert_eq!(
        file.skipped.notices(),
        [
            "2 lines of --from-file are skipped: the groups to reset do not include \"\\\"h\", \"x\\ny\" (lines 1, 3)"
        ]
    );
    assert_eq!(offsets_of(file), [3, 4]);
}

#[test]
fn a_row_without_a_group_needs_a_single_group() {
    let error = read(Path::new("plan.csv"), "\nt,0,7", &["g".into()], false).unwrap_err().to_string();
    assert!(error.starts_with("line 2 ") && error.contains("exactly one --group"), "{error}");
}

#[test]
fn rejects_a_file_that_mixes_both_formats() {
    for text in ["t,0,35\nt,1,1,200", "g,t,1,200\nt,0,35", "g,t,1,200\ng,5,0,"] {
        let error = read_for_one_group(text).unwrap_err().to_string();
        assert!(error.starts_with("lines 1 and 2 of --from-file plan.csv: "), "{error}");
    }
}

#[test]
fn reports_rows_of_other_groups_and_overridden_rows() {
    let text = "a,t,0,1\nb,t,0,2\nc,t,0,3\na,t,0,4";
    let file = read(Path::new("plan.csv"), text, &["a".into(), "b".into()], false).unwrap();

    assert_eq!(
        file.skipped.notices(),
        [
            "line 3 of --from-file is skipped: the groups to reset do not include \"c\"",
            "line 1 of --from-file is skipped: a later line sets the same partition",
        ]
    );
    assert_eq!(offsets_of(file), [4, 2]);
}

#[test]
fn summarizes_many_skipped_rows() {
    let others = "a,t,0,1\nb,t,0,1\nc,t,0,1\nd,t,0,1\ne,t,0,1\nf,t,0,1\n".repeat(1000);
    let file = read_for_one_group(&format!("{others}g,t,0,1\ng,t,0,2\nh,t,0,1\ng,t,0,3")).unwrap();

    assert_eq!(
        file.skipped.notices(),
        [
            "6001 lines of --from-file are skipped: the groups to reset do not include \
             \"a\", \"b\", \"c\", \"d\", \"e\" and 2 more (lines 1-6000, 6003)",
            "2 lines of --from-file are skipped: a later line sets the same partition (lines 6001-6002)",
        ]
    );
    assert_eq!(offsets_of(file), [3]);
}
