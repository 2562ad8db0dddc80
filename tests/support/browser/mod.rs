//! A headless browser with one page: Chromium, or Firefox if `KEVA_BROWSER` is `firefox`.

mod chromium;
mod firefox;

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::cluster::{wait_for, wait_until};
use chromium::Chromium;
use firefox::Firefox;

/// The height of the window in pixels.
const HEIGHT: u32 = 800;

/// What each browser does in its own protocol. Dropping a driver ends the browser.
pub trait Driver {
    /// Begins to load a page.
    fn navigate(&mut self, url: &str);

    /// The URL that the browser shows.
    fn address(&mut self) -> String;

    /// Evaluates a script in the page, and returns its result. A promise is awaited.
    fn run(&mut self, script: &str) -> Value;

    /// Runs a script in each page that is opened later, before the page's own.
    fn run_in_new_pages(&mut self, script: &str);

    /// Logs in with this token, as if the user had typed it when the browser asked.
    fn use_token(&mut self, token: &str);

    /// Cancels each question for a password, until [`Driver::use_token`].
    fn cancel_logins(&mut self);

    /// Sets the width of the window, and `light` or `dark`.
    fn emulate(&mut self, width: u32, scheme: &str);

    /// Presses `Tab`, `Shift-Tab`, `Enter`, `Escape` or `/`.
    fn press(&mut self, key: &str);

    /// Types into the element that has the focus.
    fn type_text(&mut self, text: &str);

    /// A picture of the window, as PNG in base64.
    fn picture(&mut self) -> Value;
}

/// A running browser.
pub struct Browser {
    driver: Box<dyn Driver>,
    /// It is deleted after the browser has ended.
    home: tempfile::TempDir,
}

impl Browser {
    /// `None` if the browser is not installed.
    pub fn start() -> Option<Browser> {
        let home = tempfile::tempdir().expect("a scratch directory");
        std::fs::create_dir(downloads_in(home.path())).expect("there is space");
        let driver: Box<dyn Driver> = if std::env::var("KEVA_BROWSER").is_ok_and(|name| name == "firefox") {
            Box::new(Firefox::start(home.path()))
        } else {
            Box::new(Chromium::start(home.path())?)
        };
        Some(Browser { driver, home })
    }

    /// Opens a page, and waits until it is loaded.
    pub fn open(&mut self, url: &str) {
        self.navigate(url);
        self.wait("document.readyState === 'complete'");
    }

    /// Waits until something holds in the page.
    pub fn wait(&mut self, condition: &str) {
        wait_until(condition, || self.run(condition) == true);
    }

    /// Waits until the browser shows this URL.
    pub fn wait_address(&mut self, url: &str) {
        wait_until(url, || self.address() == url);
    }

    /// Waits for a downloaded file, removes it, and returns its name and its content.
    pub fn take_download(&mut self) -> (String, Vec<u8>) {
        let directory = downloads_in(self.home.path());
        wait_for("the download", || {
            // A browser may reserve the name with an empty file, and writes to a file of another name.
            let files = Vec::from_iter(std::fs::read_dir(&directory).expect("it was made").flatten());
            let [file] = &files[..] else { return None };
            let name = file.file_name().into_string().expect("text");
            let is_partial = name.starts_with('.') || name.contains(".crdownload") || name.contains(".part");
            let content = std::fs::read(file.path()).ok().filter(|bytes| !is_partial && !bytes.is_empty())?;
            std::fs::remove_file(file.path()).expect("it is there");
            Some((name, content))
        })
    }

    /// Saves a picture of the window as a PNG file.
    pub fn save_picture(&mut self, path: &Path) {
        let bytes = STANDARD.decode(self.picture().as_str().expect("text")).expect("base64");
        std::fs::write(path, bytes).expect("the directory exists");
    }
}

impl std::ops::Deref for Browser {
    type Target = dyn Driver;

    fn deref(&self) -> &Self::Target {
        self.driver.as_ref()
    }
}

impl std::ops::DerefMut for Browser {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.driver.as_mut()
    }
}

fn downloads_in(home: &Path) -> PathBuf {
    home.join("downloads")
}
