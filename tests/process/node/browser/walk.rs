//! A seeded random walk: the viewer types, saves and navigates, while the link to the node is cut and mended, and a second
//! user writes the same keys. No typed text may be lost, and no notice may be false.
//!
//! Each text is unique, so the history of a key shows which saves were applied, and over which value.

use std::collections::BTreeSet;

use fastrand::Rng;
use serde_json::{Value, json};

use super::outages::{BROWSER, NODE, relay};
use super::{Console, get, put};
use support::cluster::{Cluster, wait_for};
use support::http_client::HttpClient;
use support::relay::Relays;

const SEEDS: [u64; 2] = [1, 2];
const STEPS: usize = 90;
const KEYS: [&str; 3] = ["a", "b", "c"];
/// Records each notice, because that of a success soon disappears.
const RECORD_NOTICES: &str = "window.told = [];
    new MutationObserver((changes) => {
      for (const { addedNodes } of changes) told.push(...[...addedNodes].map((notice) => notice.firstChild.textContent));
    }).observe(document.getElementById('notice'), { childList: true }), null";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Told {
    Saved,
    NotSaved,
    PossiblySaved,
}

/// One click on a button that saves.
#[derive(Debug)]
struct Save {
    text: String,
    /// `None` while it is in progress.
    told: Option<Told>,
}

/// What the walk knows about one key.
#[derive(Default)]
struct KeyStory {
    /// The last text that the viewer has typed.
    typed: Option<String>,
    saves: Vec<Save>,
    /// The values that the viewer has had before their eyes: in the editor, or in the panel of a conflict.
    seen: BTreeSet<String>,
}

struct Walk {
    console: Console,
    other_user: HttpClient,
    relays: Relays,
    stories: [KeyStory; KEYS.len()],
    /// The position of the shown key.
    shown: usize,
    is_cut: bool,
}

impl Walk {
    /// The values that a key has had, oldest first.
    fn values_of(&mut self, key: &str) -> Vec<String> {
        let last = get(&mut self.other_user, key);
        let target = format!("/v1/storage/key/{key}?history&values");
        let answer = self.other_user.ask("GET", &target, &[("Accept", "application/json")], b"");
        let history: Value = serde_json::from_slice(&answer.body).expect("JSON");
        let changes = history["changes"].as_array().expect("a list").iter().rev();
        let mut values: Vec<String> =
            changes.filter_map(|change| change["previous"]["value"].as_str().map(String::from)).collect();
        if !values.contains(&last) {
            values.push(last);
        }
        values
    }

    /// The editor must have the last typed text, unless the cluster has stored that.
    fn check_editor(&mut self) {
        let Some(typed) = self.stories[self.shown].typed.clone() else { return };
        let shown = self.console.browser.run("control('Value')?.value ?? null");
        if shown != typed.as_str() {
            assert!(
                self.values_of(KEYS[self.shown]).contains(&typed),
                "{typed} is lost; the editor has {shown}"
            );
        }
    }

    fn type_text(&mut self, text: String) {
        let script = format!("[control('Value')?.value, fill('Value', {})]", json!(text));
        let result = self.console.browser.run(&script);
        if let Some(replaced) = result[0].as_str() {
            self.stories[self.shown].seen.insert(replaced.to_owned());
            self.stories[self.shown].typed = Some(text);
        }
    }

    /// Saves the draft, if the page shows one. In a conflict, it may overrule the value that the panel shows.
    fn save(&mut self, overrules: bool) {
        self.read_notices();
        let story = &mut self.stories[self.shown];
        if story.saves.last().is_some_and(|save| save.told.is_none()) {
            return;
        }
        let script = format!(
            "(() => {{
              const text = control('Value')?.value;
              const theirs = document.querySelector('.conflict del')?.textContent.slice(2);
              if ({overrules} && click('Save my text anyway')) return [text, theirs];
              return (control('Discard') || theirs) && click('Save') ? [text] : [];
            }})()"
        );
        let result = self.console.browser.run(&script);
        if let Some(text) = result[0].as_str() {
            story.saves.push(Save { text: text.to_owned(), told: None });
            story.seen.extend(result[1].as_str().map(String::from));
        }
    }

    /// Gives each save in progress the outcome that its notice tells.
    fn read_notices(&mut self) {
        let notices = self.console.browser.run("told.splice(0)");
        for notice in notices.as_array().expect("a list").iter().filter_map(Value::as_str) {
            let (key, text) = notice.split_once(' ').expect("a notice begins with its key");
            let outcomes =
                [("Saved", Told::Saved), ("Not saved", Told::NotSaved), ("Possibly", Told::PossiblySaved)];
            if let Some((_, told)) = outcomes.into_iter().find(|(start, _)| text.starts_with(start)) {
                let position = KEYS.iter().position(|other| *other == key).expect(notice);
                self.stories[position].saves.last_mut().expect(notice).told = Some(told);
            }
        }
    }

    fn visit(&mut self, position: usize) {
        self.console.go("keys");
        self.console.go(&format!("key?key={}", KEYS[position]));
        self.shown = position;
        if !self.is_cut {
            self.console.browser.wait("control('Value') !== undefined");
        }
    }

    /// Either no request arrives, or they arrive and their answers are lost.
    fn cut(&mut self, lets_requests_in: bool) {
        self.is_cut = true;
        if lets_requests_in {
            self.relays.hold_answers(NODE);
        } else {
            self.relays.cut(BROWSER, NODE);
        }
    }

    fn mend(&mut self) {
        self.relays.break_links(NODE);
        self.relays.heal();
        self.is_cut = false;
    }

    fn wait_for_saves(&mut self) {
        wait_for("the end of all saves", || {
            self.read_notices();
            let mut saves = self.stories.iter().flat_map(|story| &story.saves);
            saves.all(|save| save.told.is_some()).then_some(())
        });
    }

    fn step(&mut self, random: &mut Rng, number: usize) {
        match random.usize(0..20) {
            0..6 => self.type_text(format!("mine-{number}")),
            6..11 => self.save(random.bool()),
            11..14 => self.visit(random.usize(0..KEYS.len())),
            14..16 => {
                put(&mut self.other_user, KEYS[random.usize(0..KEYS.len())], &format!("theirs-{number}"));
            }
            16 => self.cut(random.bool()),
            17 => drop(self.console.browser.run("click('Stop asking')")),
            _ => {
                self.mend();
                self.wait_for_saves();
            }
        }
        self.check_editor();
    }

    /// Compares the notices of a key with its history.
    fn check_story(&mut self, position: usize) {
        let values = self.values_of(KEYS[position]);
        let story = &self.stories[position];
        for pair in values.windows(2) {
            let overrules = pair[0].starts_with("theirs") && pair[1].starts_with("mine");
            assert!(!overrules || story.seen.contains(&pair[0]), "{} has replaced an unseen value", pair[1]);
        }
        for (number, save) in story.saves.iter().enumerate() {
            let is_stored = values.contains(&save.text);
            let is_stored_later = story.saves[number + 1..]
                .iter()
                .any(|later| later.text == save.text && later.told != Some(Told::NotSaved));
            let is_true = match save.told.expect("all saves have ended") {
                Told::Saved => is_stored,
                Told::NotSaved => !is_stored || is_stored_later,
                Told::PossiblySaved => true,
            };
            assert!(is_true, "{save:?} among {:?}, but the values were {values:?}", story.saves);
        }
    }
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_random_walk_loses_no_text_and_tells_nothing_false() {
    for seed in SEEDS {
        println!("seed {seed}");
        let cluster = Cluster::start(1);
        let mut other_user = cluster.client(0);
        for key in KEYS {
            put(&mut other_user, key, "first");
        }
        let (relays, url) = relay(&cluster);
        let Some(mut console) = Console::open(&url) else { return };
        console.browser.run(RECORD_NOTICES);
        let mut walk =
            Walk { console, other_user, relays, stories: Default::default(), shown: 0, is_cut: false };
        walk.visit(0);

        let mut random = Rng::with_seed(seed);
        for number in 0..STEPS {
            walk.step(&mut random, number);
        }
        walk.mend();
        walk.wait_for_saves();
        for position in 0..KEYS.len() {
            walk.visit(position);
            walk.check_editor();
            walk.check_story(position);
        }
        let saves: Vec<&Save> = walk.stories.iter().flat_map(|story| &story.saves).collect();
        println!("{saves:?}");
        assert!(saves.iter().any(|save| save.told == Some(Told::Saved)));
    }
}
